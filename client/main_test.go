package client

import (
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/roomlog/roomlog/transport/sockets"
)

// TestMain runs the cluster that the examples use, and tells them where it is as a user would.
// Examples cannot run in a bubble, so this cluster uses the kernel's sockets.
func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "roomlog-client-*")
	if err == nil {
		err = startForExamples(dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

func startForExamples(dir string) error {
	f, err := newFake(sockets.OS{}, 2, 4, func(f *fake) { f.token = "secret" })
	if err != nil {
		return err
	}
	servers, ca, profile := strings.Join(f.addrs(), ","), filepath.Join(dir, "ca.pem"), filepath.Join(dir, "profile.yaml")
	return errors.Join(
		os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: f.tls.Certificates[0].Certificate[0]}), 0o600),
		os.WriteFile(profile, fmt.Appendf(nil, "servers: [%s]\nca: ca.pem\ntoken: secret\n", servers), 0o600),
		os.Setenv("ROOMLOG_PROFILE", profile), os.Setenv("ROOMLOG_CA", ca),
		os.Setenv("ROOMLOG_SERVERS", servers), os.Setenv("ROOMLOG_TOKEN", f.token),
	)
}
