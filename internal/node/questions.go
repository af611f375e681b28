package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/roomlog/roomlog/internal/overview"
	"github.com/roomlog/roomlog/raftlog"
	"github.com/roomlog/roomlog/transport/presence"
	"github.com/roomlog/roomlog/transport/wire"
)

// questions asks other nodes, and answers them, over HTTP on streams of the peer connections. Nodes of
// earlier versions do not say in their info that they answer, and are not asked.
type questions struct {
	dial   func(node string) (net.Conn, error)
	server *http.Server

	mu      sync.Mutex
	clients map[string]*http.Client // by node
}

func (n *Node) openQuestions() {
	from, to := n.network.Questions()
	q := &questions{dial: to, clients: map[string]*http.Client{}}
	n.presence = presence.New(presence.Config{
		Replicas: n.replicas, PartitionOf: func(room string) int { return wire.PartitionOf(room, n.cfg.Partitions) },
		RelayName: n.relayName, Others: n.answering, Ask: n.askPresence,
	})
	n.overview = overview.NewLive(n.overviewPoller)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /presence", n.answerPresence)
	handle(mux, "/part", func(context.Context, struct{}) (overview.Part, error) { return n.part(), nil })
	handle(mux, "/report", n.answer)
	handle(mux, "/clear", func(ctx context.Context, inv invitation) (struct{}, error) {
		return struct{}{}, n.clearInvited(ctx, inv)
	})
	handle(mux, "/open", func(ctx context.Context, inv invitation) (struct{}, error) {
		return struct{}{}, n.openInvited(ctx, inv)
	})
	handle(mux, "/holds", func(_ context.Context, group uint32) (bool, error) { return n.holds(group), nil })
	handle(mux, "/left", func(_ context.Context, group uint32) (struct{}, error) { return struct{}{}, n.left(group) })
	handle(mux, "/member", n.isMember)
	handle(mux, "/state", n.stateAfter)
	handle(mux, "/join", n.admitMember)
	q.server = &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second, IdleTimeout: 2 * time.Minute}
	n.questions = q
	n.tasks.Go(func() { q.server.Serve(from) })
	n.tasks.Go(func() {
		<-n.ctx.Done()
		q.close()
		n.presence.Close()
		n.overview.Close()
	})
}

func (q *questions) close() {
	q.server.Close()
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, c := range q.clients {
		c.CloseIdleConnections()
	}
}

// to returns the client for questions to a node.
func (q *questions) to(node string) *http.Client {
	q.mu.Lock()
	defer q.mu.Unlock()
	c := q.clients[node]
	if c == nil {
		c = &http.Client{Transport: &http.Transport{
			MaxConnsPerHost:     2, // a crowd that asks must not take the turns of Raft's connections
			MaxIdleConnsPerHost: 2,
			IdleConnTimeout:     time.Minute,
			DialContext: func(context.Context, string, string) (net.Conn, error) {
				return q.dial(node)
			},
		}}
		q.clients[node] = c
	}
	return c
}

// maxQuestion is the size of a question or answer: the state of a control group with thousands of
// partitions and a hundred nodes fits many times.
const maxQuestion = 16 << 20

// post asks a node something and decodes its answer into out, unless that is nil.
func (q *questions) post(ctx context.Context, node, path string, question, out any) error {
	return post(ctx, q.to(node), node, path, question, out)
}

func post(ctx context.Context, c *http.Client, node, path string, question, out any) error {
	body, err := json.Marshal(question)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := c.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxQuestion))
	switch {
	case err != nil:
		return err
	case resp.StatusCode == http.StatusMisdirectedRequest:
		return fmt.Errorf("%s: %w", node, raftlog.ErrNotLeader)
	case resp.StatusCode == http.StatusConflict:
		return &refusedError{node, strings.TrimSpace(string(answer))}
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("%s answers %s: %s", node, resp.Status, strings.TrimSpace(string(answer)))
	case out == nil:
		return nil
	}
	return json.Unmarshal(answer, out)
}

// refusedError is the answer of another node that will not change by itself.
type refusedError struct{ node, reason string }

func (e *refusedError) Error() string { return e.reason }

// handle answers questions on a path. A refusal is an error that asking again does not change.
func handle[Question, Answer any](mux *http.ServeMux, path string, answer func(context.Context, Question) (Answer, error)) {
	mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		var q Question
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxQuestion)).Decode(&q); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		a, err := answer(r.Context(), q)
		var refused *refusedError
		switch {
		case errors.Is(err, raftlog.ErrNotLeader):
			http.Error(w, err.Error(), http.StatusMisdirectedRequest)
		case errors.As(err, &refused):
			http.Error(w, err.Error(), http.StatusConflict)
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		default:
			json.NewEncoder(w).Encode(a)
		}
	})
}
