package tracing

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"golang.org/x/net/http/httpguts"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/roomlog/roomlog/transport/sockets"
)

// collector is where spans go, by OTLP over HTTP. It is an otlptrace.Client. The SDK's own one for
// HTTP would bring gRPC along, which makes the program 5 MB larger.
type collector struct {
	url     string
	headers http.Header
	http    *http.Client
}

// Check returns an error that says how to correct the endpoint, or the variable with the headers.
func (cfg Config) Check() error {
	_, err := newCollector(cfg.Endpoint, nil)
	return err
}

// newCollector returns nil if there is no endpoint.
func newCollector(endpoint string, client *http.Client) (*collector, error) {
	if endpoint == "" {
		return nil, nil
	}
	to, err := tracesURL(endpoint)
	if err != nil {
		return nil, err
	}
	headers, err := headersFromEnv()
	if err != nil {
		return nil, err
	}
	return &collector{to, headers, client}, nil
}

const tracesPath = "/v1/traces"

// tracesURL adds the path of OTLP to the endpoint, unless that has it.
func tracesURL(endpoint string) (string, error) {
	u, err := url.Parse(endpoint)
	switch {
	case err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https":
		return "", errors.New("use the URL of a collector that takes OTLP over HTTP, such as http://127.0.0.1:4318")
	case u.User != nil:
		return "", fmt.Errorf("name and password do not belong into the URL: put them into the variable %s, as authorization=Basic%%20…", headersVariable)
	case u.RawQuery != "" || u.Fragment != "":
		return "", errors.New("leave out the part from ? or # on")
	}
	if !strings.HasSuffix(strings.TrimSuffix(u.Path, "/"), tracesPath) {
		u = u.JoinPath(tracesPath)
	}
	return u.String(), nil
}

// headersVariable is the one of OpenTelemetry for all signals. That for traces alone goes before it.
const (
	headersVariable       = "OTEL_EXPORTER_OTLP_HEADERS"
	tracesHeadersVariable = "OTEL_EXPORTER_OTLP_TRACES_HEADERS"
)

// headersFromEnv reads "NAME=VALUE,NAME=VALUE", where values are escaped as in a URL. Its errors have no
// values, since these are secret.
func headersFromEnv() (http.Header, error) {
	headers := http.Header{}
	for entry := range strings.SplitSeq(cmp.Or(os.Getenv(tracesHeadersVariable), os.Getenv(headersVariable)), ",") {
		if strings.TrimSpace(entry) == "" {
			continue
		}
		name, escaped, ok := strings.Cut(entry, "=")
		value, err := url.PathUnescape(strings.TrimSpace(escaped))
		if name = strings.TrimSpace(name); !ok || err != nil || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, fmt.Errorf("the variable %s is wrong: use NAME=VALUE,NAME=VALUE, with %%20 for a space, %%2C for a comma and %%25 for a percent sign", headersVariable)
		}
		headers.Set(name, value)
	}
	return headers, nil
}

// transport has limits of its own for a connection that is being made: it outlives the request that wanted it.
func transport(network sockets.Network) *http.Transport {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		return network.Dial(ctx, addr)
	}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: dial,
		TLSHandshakeTimeout: patience, IdleConnTimeout: time.Minute,
	}
}

// noRedirect: a collector that has moved is an error, since headers are only for the one that was named.
func noRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

func (c *collector) Start(context.Context) error { return nil }
func (c *collector) Stop(context.Context) error  { return nil }

// UploadTraces sends spans. TracesData has the same bytes as the ExportTraceServiceRequest that OTLP asks for.
func (c *collector) UploadTraces(ctx context.Context, spans []*tracepb.ResourceSpans) error {
	body, err := proto.Marshal(&tracepb.TracesData{ResourceSpans: spans})
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = c.headers.Clone()
	req.Header.Set("Content-Type", "application/x-protobuf")
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxAnswer)) // unread, it would keep the connection from being used again
	switch kind := resp.Header.Get("Content-Type"); {
	case resp.StatusCode/100 != 2:
		return fmt.Errorf("it answers %s", resp.Status)
	case strings.HasPrefix(kind, "text/html"): // of the collector's user interface, perhaps
		return errors.New("it answers with a web page: this is no address that takes OTLP over HTTP")
	case strings.HasPrefix(kind, "application/x-protobuf"):
		return rejected(text)
	}
	return nil
}

const maxAnswer = 64 << 10

// rejectedError: the collector has not taken some spans.
type rejectedError struct {
	spans int
	why   string
}

func (e *rejectedError) Error() string {
	return fmt.Sprintf("it has rejected %d spans: %s", e.spans, e.why)
}

// rejected reads an ExportTraceServiceResponse. The package that has this type needs gRPC.
func rejected(answer []byte) error {
	partial := field(answer, 1).bytes
	if spans := field(partial, 1).number; spans > 0 {
		return &rejectedError{int(min(spans, math.MaxInt32)), string(field(partial, 2).bytes)}
	}
	return nil
}

// value is that of a protobuf field, as a number or as bytes.
type value struct {
	number uint64
	bytes  []byte
}

// field returns the last value of a field, or none if the message is malformed.
func field(message []byte, number protowire.Number) (v value) {
	for len(message) > 0 {
		found, kind, n := protowire.ConsumeTag(message)
		if n < 0 {
			return value{}
		}
		message = message[n:]
		if n = protowire.ConsumeFieldValue(found, kind, message); n < 0 {
			return value{}
		}
		if found == number {
			switch kind {
			case protowire.VarintType:
				v.number, _ = protowire.ConsumeVarint(message)
			case protowire.BytesType:
				v.bytes, _ = protowire.ConsumeBytes(message)
			}
		}
		message = message[n:]
	}
	return v
}
