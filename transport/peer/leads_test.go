package peer

import (
	"crypto/tls"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/roomlog/roomlog/internal/lab/simtest"
)

// leadsOf makes a node send the Leads that it gets to the returned channel.
func leadsOf(cfg *Config) chan string {
	got := make(chan string, 99)
	cfg.OnLead = func(node string, l Lead) {
		got <- fmt.Sprintf("%s leads %d in term %d, conf %d", node, l.Group, l.Term, l.Conf)
	}
	return got
}

func allKnowLeads(cfg *Config) { cfg.KnowsLeads = func([]byte) bool { return true } }

func TestLeadsReachEveryNode(t *testing.T) { simtest.Run(t, testLeadsReachEveryNode) }

func testLeadsReachEveryNode(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	var at2, at3 chan string
	n1 := c.start("n1", allKnowLeads)
	n1.SendLead(Lead{Group: 1, Term: 3, Conf: 1}) // replaced before any node is linked
	n1.SendLead(Lead{Group: 1, Term: 5, Conf: 2})
	c.start("n2", func(cfg *Config) { at2 = leadsOf(cfg) })
	expect(t, at2, "n1 leads 1 in term 5, conf 2")
	n1.SendLead(Lead{Group: 1, Term: 5, Conf: 9})
	expect(t, at2, "n1 leads 1 in term 5, conf 9")
	n1.SendLead(Lead{Group: 2, Term: 7, Conf: 1})
	expect(t, at2, "n1 leads 2 in term 7, conf 1")

	n1.ForgetLead(1)
	c.start("n3", func(cfg *Config) { at3 = leadsOf(cfg) })
	expect(t, at3, "n1 leads 2 in term 7, conf 1")
	n1.SendLead(Lead{Group: 3, Term: 1, Conf: 1})
	expect(t, at3, "n1 leads 3 in term 1, conf 1") // and nothing about group 1 before
}

// TestLeadsToAnOlderNode plays a node of a version that ends the link when it gets a Lead.
func TestLeadsToAnOlderNode(t *testing.T) {
	for name, knows := range map[string]func([]byte) bool{
		"by its Info": func(info []byte) bool { return len(info) > 0 },
		"by default":  nil,
	} {
		simtest.Subtest(t, name, func(t *testing.T) {
			c := newCluster(t, "n1", "n2")
			c.timing.ping = time.Millisecond
			frames := make(chan frame)
			answering(t, c, func(conn *tls.Conn) {
				for {
					f, err := readFrame(conn)
					if err != nil {
						return
					}
					select {
					case frames <- f:
					case <-t.Context().Done():
						return
					}
				}
			})
			n1 := c.start("n1", func(cfg *Config) { cfg.KnowsLeads = knows })
			defer n1.Close()
			n1.SendLead(Lead{Group: 1, Term: 5})
			awaitUp(t, n1, "n2")
			n1.SendLead(Lead{Group: 2, Term: 5})
			for range 30 { // a waiting Lead would leave long before the last of these pings
				if f := <-frames; f.typ != framePing {
					t.Fatalf("the older node got %+v", f)
				}
			}
		})
	}
}

// TestLeadInTheWrongDirection checks that only the node that dialed a link sends Leads on it.
func TestLeadInTheWrongDirection(t *testing.T) { simtest.Run(t, testLeadInTheWrongDirection) }

func testLeadInTheWrongDirection(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	answering(t, c, func(conn *tls.Conn) {
		conn.Write(goldenLead.append(nil))
		io.Copy(io.Discard, conn)
	})
	j := newJournal()
	n1 := c.start("n1", logTo(j))
	defer n1.Close()
	j.await(t, "link down", "node=n2", "type 13 in the wrong direction")
}
