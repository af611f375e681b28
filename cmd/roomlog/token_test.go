package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/rights"
)

func TestToken(t *testing.T) { simtest.RunSerial(t, testToken) }

func testToken(t *testing.T) {
	verifier, err := rights.New(rights.Config{Operator: "o", Secrets: []string{"new"}})
	if err != nil {
		t.Fatal(err)
	}
	file := write(t, "config.yaml", "node: n1\ntoken: o\ntoken-secret: new, old\n")
	args := []string{"token", "--config", file, "--sub", "ada", "--room", "match/*=subscribe+publish", "--room", "news=subscribe", "--max-bytes", "500"}
	got := run(t, nil, args...)
	g, err := verifier.Verify(strings.TrimSpace(got.stdout))
	if err != nil || g.User != "ada" || !g.Allows(rights.Publish, "match/1") || !g.Allows(rights.Subscribe, "news") || g.Allows(rights.Publish, "news") || g.Limits.Bytes != 500 {
		t.Errorf("%+v gives the token %+v, %v", got, g, err)
	}
	if left := time.Until(g.Expires); left != time.Hour {
		t.Errorf("the token expires in %v, want 1h", left)
	}

	t.Setenv("ROOMLOG_TOKEN_SECRET", "new")
	got = run(t, nil, "token", "--sub", "ada", "--room", "a=history", "--ttl", "0", "-o", "json")
	var out struct{ Token string }
	if err := json.Unmarshal([]byte(got.stdout), &out); err != nil {
		t.Errorf("the output is no JSON: %+v: %v", got, err)
	}
	if g, err := verifier.Verify(out.Token); err != nil || !g.Expires.IsZero() {
		t.Errorf("a token without an end: %+v, %v", g, err)
	}
}

func TestTokenRefused(t *testing.T) {
	bare := write(t, "config.yaml", "node: n1\n")
	for _, c := range []struct{ args, want string }{
		{"--sub ada", "--room is missing"},
		{"--sub ada --room a=subscribe", "Name a node's configuration with --config, or set ROOMLOG_TOKEN_SECRET"},
		{"--sub ada --room a=subscribe --config " + bare, "has no token-secret: add one"},
		{"--sub ada --room a=subscribe --config none.yaml", "none.yaml"},
		{"--sub ada --room a=read --token-secret s", `no right is called "read"`},
		{"--sub ada --room a --token-secret s", "use ROOMS=RIGHT"},
		{"--sub= --room a=subscribe --token-secret s", "use a name of 1 to 64 bytes"},
		{"--sub ada --room a=subscribe --token-secret s --ttl -1s", "cannot be negative"},
	} {
		got := run(t, nil, append([]string{"token"}, strings.Fields(c.args)...)...)
		if got.code != 2 || got.stdout != "" || !strings.Contains(got.stderr, c.want) {
			t.Errorf("%s: exit %d, stdout %q, stderr %q; want 2 and %q", c.args, got.code, got.stdout, got.stderr, c.want)
		}
	}
}
