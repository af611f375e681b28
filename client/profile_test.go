package client

import (
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

func TestDialProfile(t *testing.T) { simtest.Run(t, testDialProfile) }

func testDialProfile(t *testing.T) {
	f := startFake(t, 2, 1, func(f *fake) { f.token = "s3cret" })
	dir := t.TempDir()
	write := func(name, text string) string {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: f.tls.Certificates[0].Certificate[0]})))
	servers := fmt.Sprintf("servers: [%q, %q]\n", f.addrs()[0], f.addrs()[1])
	c, err := DialProfile(within(t), write("profile.yaml", servers+"ca: ca.pem\ntoken: s3cret\n"), WithName("ann"), WithDialer(f.sockets.DialUDP))
	if err != nil {
		t.Fatal(err)
	}
	if r, err := c.Publish(within(t), "lobby", []byte("a")); err != nil || r.Seq != 1 {
		t.Errorf("Publish = %+v, %v", r, err)
	}
	c.Close()
	write("no.pem", "no certificate")
	for _, tt := range []struct{ text, want string }{
		{"token: x\n", "names no servers"},
		{servers + "ca: missing.pem\n", filepath.Join(dir, "missing.pem")},
		{servers + "ca: no.pem\n", "no.pem holds no PEM certificate"},
		{"servers: localhost\n", "cannot unmarshal"},
		{"servers: [localhost]\n", `server "localhost" is not host:port`},
		{servers + "token: &x7K\n", "quote it"},
	} {
		if _, err := DialProfile(within(t), write("bad.yaml", tt.text)); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%q: %v, want %q", tt.text, err, tt.want)
		}
	}
	if _, err := DialProfile(within(t), filepath.Join(dir, "missing.yaml")); err == nil {
		t.Error("a file that does not exist is a profile")
	}
}
