package simtest

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/roomlog/roomlog/internal/certs"
	"github.com/roomlog/roomlog/transport/sockets"
	"github.com/roomlog/roomlog/transport/udp"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestEachTestHasItsOwnClockAndNetwork(t *testing.T) {
	for range 2 {
		t.Run("", func(t *testing.T) {
			Run(t, func(t *testing.T) {
				if now := time.Now(); !now.Equal(Start) {
					t.Errorf("the test began at %v, want %v", now, Start)
				}
				l, err := Sockets(t).Listen("127.0.0.1:7400")
				must(t, err)
				go func() {
					l.Accept()              // The end of the test must close the listener,
					time.Sleep(time.Second) // and must leave time for this.
				}()
				time.Sleep(24 * time.Hour)
			})
		})
	}
}

func TestOutsideABubble(t *testing.T) {
	RunSerial(t, func(*testing.T) {})
	if Net(t) != nil || Sockets(t) != (sockets.OS{}) {
		t.Errorf("Net = %v and Sockets = %v, want the operating system's network", Net(t), Sockets(t))
	}
	checkHTTP(t)
}

func TestHTTP(t *testing.T) {
	Run(t, func(t *testing.T) {
		checkHTTP(t)
		if sent, _ := Net(t).Sum(); sent == 0 {
			t.Error("the request did not use the test's network")
		}
	})
}

func checkHTTP(t *testing.T) {
	server := HTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") }))
	resp, err := HTTPClient(t).Get(server.URL)
	must(t, err)
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || string(body) != "hello" {
		t.Errorf("the response is %q, %v", body, err)
	}
}

func TestDialQUIC(t *testing.T) {
	Run(t, func(t *testing.T) {
		ca, err := certs.NewCA()
		must(t, err)
		pair, err := ca.Issue("server")
		must(t, err)
		cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
		must(t, err)
		conf := &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: x509.NewCertPool(), ServerName: "server", NextProtos: []string{"test"}}
		conf.RootCAs.AppendCertsFromPEM(ca.CertPEM())
		socket, err := Net(t).Start("server").ListenUDP(&net.UDPAddr{})
		must(t, err)
		defer socket.Close()
		l, err := quic.Listen(udp.NewSocket(socket), conf, nil)
		must(t, err)
		defer l.Close()

		Net(t).Cut(Host, "server")
		if _, err := DialQUIC(t.Context(), t, l.Addr().String(), conf, nil); err == nil {
			t.Error("DialQUIC succeeded although the test's host is cut off")
		}
		Net(t).Heal()
		_, err = DialQUIC(t.Context(), t, l.Addr().String(), conf, nil)
		must(t, err)
	})
}

func leakForever() { select {} }

func waitForMutex(mu *sync.Mutex) {
	mu.Lock()
	defer mu.Unlock()
}

// outside belongs to no bubble.
var outside = make(chan struct{})

func waitForOutside(*testing.T) { <-outside }

// TestDiagnostics runs faulty tests, each in a child process because some of them end it.
func TestDiagnostics(t *testing.T) {
	for _, tt := range []struct {
		name string
		test func(*testing.T)
		want []string // in this order
	}{
		{"leak", func(*testing.T) { go leakForever() }, []string{"outlived the test", "simtest.leakForever", "the process continues"}},
		{"mutex", func(*testing.T) {
			var mu sync.Mutex
			mu.Lock()
			defer mu.Unlock()
			go waitForMutex(&mu)
			time.Sleep(time.Second)
		}, []string{"all goroutines", "time.Sleep", "TestDiagnostics/mutex: virtual time has stopped", "simtest.waitForMutex"}},
		{"channel", waitForOutside, []string{"all goroutines", "virtual time has stopped", "simtest.waitForOutside"}},
		{"deadlock", func(*testing.T) { leakForever() }, []string{"panic: deadlock", "simtest.leakForever"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if os.Getenv("SIMTEST_CHILD") != "" {
				watchInterval = 10 * time.Millisecond
				RunSerial(t, tt.test)
				t.Log("the process continues")
				return
			}
			self, err := os.Executable()
			must(t, err)
			child := exec.CommandContext(t.Context(), self, "-test.run=^"+t.Name()+"$", "-test.timeout=2m")
			child.Env = append(os.Environ(), "SIMTEST_CHILD=1")
			out, err := child.CombinedOutput()
			if err == nil {
				t.Error("the faulty test passed")
			}
			rest, found := string(out), false
			for _, want := range tt.want {
				if _, rest, found = strings.Cut(rest, want); !found {
					t.Fatalf("the output lacks %q:\n%s", want, out)
				}
			}
		})
	}
}

// TestStuckGoroutines checks that the watchdog does not mistake a slow test for a stuck one.
func TestStuckGoroutines(t *testing.T) {
	stack := func(state string) string { return "goroutine 7 [" + state + ", synctest bubble 1]:\nmain.f()" }
	mutex, sleeping := stack("sync.Mutex.Lock"), stack("sleep (durable)")
	for _, tt := range []struct {
		name         string
		stacks, want []string
	}{
		{"the holder sleeps", []string{mutex, sleeping}, []string{mutex}},
		{"the holder computes", []string{mutex, sleeping, stack("running")}, nil},
		{"the holder waits for a CPU", []string{mutex, stack("runnable")}, nil},
		{"the holder waits for the disk", []string{mutex, stack("syscall")}, nil},
		{"the holder waits for the garbage collector", []string{mutex, stack("GC assist wait")}, nil},
		{"the clock can advance", []string{sleeping, stack("select (durable)")}, nil},
	} {
		if got := stuckGoroutines(tt.stacks); !slices.Equal(got, tt.want) {
			t.Errorf("%s: stuck are %q, want %q", tt.name, got, tt.want)
		}
	}
}
