//go:build long

package raftlog

import "testing"

func TestLongStableStoreFindsEveryChangedBit(t *testing.T) { changeStableBits(t, 1) }
