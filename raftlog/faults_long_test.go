//go:build long

package raftlog

import "testing"

func TestLongRandomFaults(t *testing.T) { randomFaults(t, 100) }

func TestLongRandomMembers(t *testing.T) { randomMembers(t, 100) }
