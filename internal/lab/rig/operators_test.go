package rig

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/roomlog/roomlog/internal/lab/simtest"
	"github.com/roomlog/roomlog/transport/admin"
)

// fakeNodes returns three nodes, whose HTTP servers answer /v1/partitions with answer.
func fakeNodes(t *testing.T, answer func(node string) []admin.PartitionStatus) Operators {
	t.Helper()
	var o Operators
	for i := range 3 {
		name := fmt.Sprintf("n%d", i+1)
		srv := simtest.HTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") != "Bearer secret" || r.URL.Path != "/v1/partitions" {
				http.Error(w, "no", http.StatusUnauthorized)
				return
			}
			w.Header().Set(admin.NodeHeader, name)
			json.NewEncoder(w).Encode(answer(name))
		}))
		o = append(o, admin.Client{Node: name, Address: srv.Listener.Addr().String(), Token: "secret", HTTP: simtest.HTTPClient(t)})
	}
	return o
}

func held(partition int, applied uint64, hash string) admin.PartitionStatus {
	return admin.PartitionStatus{Partition: partition, Applied: applied, Hash: hash}
}

func TestAgree(t *testing.T) {
	same := []admin.PartitionStatus{held(0, 7, "aa"), held(1, 9, "bb")}
	for _, tt := range []struct {
		name string
		n3   []admin.PartitionStatus
		want string
	}{
		{"all the same", same, ""},
		{"in another order", []admin.PartitionStatus{same[1], same[0]}, ""},
		{"another hash", []admin.PartitionStatus{held(0, 7, "aa"), held(1, 9, "cc")}, "partition 1: n1 has hash bb at 9, n3 has hash cc at 9"},
		{"behind", []admin.PartitionStatus{held(0, 6, "aa"), held(1, 9, "bb")}, "partition 0"},
		{"a partition missing", same[:1], "partition 1 has only 2 replicas"},
	} {
		simtest.Subtest(t, tt.name, func(t *testing.T) {
			r := fakeNodes(t, func(node string) []admin.PartitionStatus {
				if node == "n3" {
					return tt.n3
				}
				return same
			})
			err := r.agree(t.Context(), 2)
			if tt.want == "" && err != nil || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("error %v, want %q", err, tt.want)
			}
		})
	}
	simtest.Subtest(t, "no hash", func(t *testing.T) {
		r := fakeNodes(t, func(string) []admin.PartitionStatus { return []admin.PartitionStatus{held(0, 7, ""), held(1, 9, "")} })
		if err := r.agree(t.Context(), 2); err == nil {
			t.Error("replicas without a hash agree")
		}
	})
}

func TestAwaitAgreement(t *testing.T) { simtest.Run(t, testAwaitAgreement) }

func testAwaitAgreement(t *testing.T) {
	var asked atomic.Int64
	r := fakeNodes(t, func(node string) []admin.PartitionStatus {
		if node == "n2" && asked.Add(1) < 3 {
			return []admin.PartitionStatus{held(0, 6, "aa"), held(1, 9, "bb")}
		}
		return []admin.PartitionStatus{held(0, 7, "aa"), held(1, 9, "bb")}
	})
	if err := r.AwaitAgreement(t.Context(), 2); err != nil {
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	asked.Store(0)
	never := fakeNodes(t, func(node string) []admin.PartitionStatus {
		if node == "n1" && asked.Add(1) == 2 {
			cancel() // they have been compared once
		}
		return []admin.PartitionStatus{held(0, 7, node), held(1, 9, "bb")}
	})
	if err := never.AwaitAgreement(ctx, 2); err == nil || !strings.Contains(err.Error(), "partition 0") {
		t.Errorf("error %v", err)
	}
}

func TestLeaders(t *testing.T) { simtest.Run(t, testLeaders) }

func testLeaders(t *testing.T) {
	o := fakeNodes(t, func(node string) []admin.PartitionStatus {
		switch node {
		case "n1": // it has not heard that it was voted out
			return []admin.PartitionStatus{{Partition: 0, Leader: "n1", Term: 3}, {Partition: 1}}
		case "n2":
			return []admin.PartitionStatus{{Partition: 0, Leader: "n2", Term: 4}, {Partition: 1}}
		}
		return []admin.PartitionStatus{{Partition: 0, Leader: "n1", Term: 5}, {Partition: 1, Leader: "n2"}} // hearsay
	})
	leaders, err := o.Leaders(t.Context())
	if err != nil || !slices.Equal(leaders, []string{"n2", ""}) {
		t.Errorf("leaders %q, %v", leaders, err)
	}
	if terms, err := o.Terms(t.Context()); err != nil || terms != 5 {
		t.Errorf("terms %d, %v", terms, err)
	}
	o[2].Token = "wrong"
	leaders, err = o.Leaders(t.Context())
	if !slices.Equal(leaders, []string{"n2", ""}) || err == nil || !strings.Contains(err.Error(), "n3: ") {
		t.Errorf("with one node silent: leaders %q, %v", leaders, err)
	}
}
