package clustertest

import (
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// TestLevelRises: when all members are up, every replica soon uses the newest feature level.
func TestLevelRises(t *testing.T) { simtest.Run(t, testLevelRises) }

func testLevelRises(t *testing.T) { Start(t, 3, 2, nil).awaitLevel() }
