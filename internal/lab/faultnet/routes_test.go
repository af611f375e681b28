//go:build linux

package faultnet

import (
	"net/netip"
	"testing"
)

func TestParseRoutes(t *testing.T) {
	all, err := parseRoutes([]byte("Iface\tDestination\n" +
		"eth0\t00000000\t010200C0\t0003\t0\t0\t0\t00000000\t0\t0\t0\n" +
		"eth0\t0001A80A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n"))
	if err != nil || len(all) != 1 || all[0] != netip.MustParsePrefix("10.168.1.0/24") {
		t.Errorf("%v, %v", all, err)
	}
	if !overlaps(netip.MustParsePrefix("10.0.0.0/8"), all) || overlaps(netip.MustParsePrefix("10.168.2.0/24"), all) {
		t.Error("overlaps")
	}
}

func FuzzParseRoutes(f *testing.F) {
	f.Add([]byte("Iface\neth0\t0001A80A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n"))
	f.Add([]byte("Iface\nx y\n"))
	f.Fuzz(func(t *testing.T, table []byte) {
		all, _ := parseRoutes(table)
		for _, p := range all {
			if !p.IsValid() || p.Bits() == 0 {
				t.Errorf("a route to %v", p)
			}
		}
	})
}
