package main

import (
	"strings"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	for _, tt := range []struct {
		seed, duration string
		want           time.Duration
		err            string
	}{
		{want: time.Minute},
		{seed: "7"},
		{seed: "7", duration: "10m", want: 10 * time.Minute},
		{seed: "-1", err: `invalid seed "-1"`},
		{duration: "10", err: "with a unit"},
		{duration: "-1m", err: "a positive number"},
	} {
		var c campaign
		err := c.parse(tt.seed, tt.duration)
		if tt.err != "" {
			if err == nil || !strings.Contains(err.Error(), tt.err) {
				t.Errorf("parse(%q, %q) = %v, want %q", tt.seed, tt.duration, err, tt.err)
			}
		} else if err != nil || c.duration != tt.want || tt.seed != "" && c.next != 7 {
			t.Errorf("parse(%q, %q) = %v with seed %d for %v", tt.seed, tt.duration, err, c.next, c.duration)
		}
	}
}
