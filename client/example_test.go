package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/roomlog/roomlog/client"
)

// The examples take the cluster from a profile, such as the one that "roomlog dev" writes.
func ExampleDialProfile() {
	ctx := context.Background()
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"), client.WithName("ann"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	nodes, err := c.Nodes(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for _, n := range nodes {
		fmt.Println(n.Name, n.Alive)
	}
	// Output:
	// n1 true
	// n2 true
}

func ExampleDial() {
	ca, err := os.ReadFile(os.Getenv("ROOMLOG_CA"))
	if err != nil {
		log.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)

	c, err := client.Dial(context.Background(), strings.Split(os.Getenv("ROOMLOG_SERVERS"), ","),
		client.WithTLS(&tls.Config{RootCAs: roots}),
		client.WithToken(os.Getenv("ROOMLOG_TOKEN")))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	fmt.Println("connected")
	// Output: connected
}

func ExampleClient_Publish() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	for _, text := range []string{"hello", "anybody here?"} {
		receipt, err := c.Publish(ctx, "example publish", []byte(text), client.As("ann"))
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(receipt.Room, receipt.Seq, receipt.Duplicate)
	}
	// Output:
	// example publish 1 false
	// example publish 2 false
}

func ExampleClient_PublishAsync() {
	ctx := context.Background()
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	var last *client.Pending
	for i := range 1000 {
		p, err := c.PublishAsync(ctx, "example async", fmt.Appendf(nil, "message %d", i))
		if err != nil {
			log.Fatal(err)
		}
		last = p
	}
	if err := c.Flush(ctx); err != nil { // returns the first failure, if any
		log.Fatal(err)
	}
	receipt, err := last.Wait(ctx)
	fmt.Println(receipt.Seq, err)
	// Output: 1000 <nil>
}

// A request must be answered soon, but its message should not be given up: the outcome may come late.
func ExamplePending_Wait() {
	ctx := context.Background() // ends with the program, not with the request
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	pending, err := c.PublishAsync(ctx, "example late", []byte("hello"))
	if err != nil {
		log.Fatal(err)
	}
	soon, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	receipt, err := pending.Wait(soon)
	if errors.Is(err, context.DeadlineExceeded) {
		// Answer "sending…". The client goes on trying, and this returns when it knows:
		receipt, err = pending.Wait(ctx)
	}
	fmt.Println(receipt.Seq, err)
	// Output: 1 <nil>
}

func ExampleClient_Subscribe() {
	ctx := context.Background()
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	for _, text := range []string{"one", "two", "three"} {
		if _, err := c.Publish(ctx, "example subscribe", []byte(text)); err != nil {
			log.Fatal(err)
		}
	}

	saved := uint64(1) // the last message that was processed
	for msg, err := range c.Subscribe(ctx, "example subscribe", client.After(saved)) {
		if err != nil {
			log.Fatal(err)
		}
		if msg.Gap != nil {
			fmt.Println("missing:", msg.Gap.From, "to", msg.Gap.To, msg.Gap.Reason)
			continue
		}
		fmt.Println(msg.Seq, string(msg.Payload))
		if msg.Seq == 3 {
			break // ends the subscription
		}
	}
	// Output:
	// 2 two
	// 3 three
}

func ExampleClient_Room() {
	ctx := context.Background()
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	if _, err := c.Publish(ctx, "example room", []byte("first")); err != nil {
		log.Fatal(err)
	}
	for _, room := range []string{"example room", "never used"} {
		info, err := c.Room(ctx, room)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(info.Room, info.First, info.Last)
	}
	// Output:
	// example room 1 1
	// never used 1 0
}

// The publisher may crash at any point. After a restart it publishes its last message again, and the
// room still gets it once.
func ExampleID() {
	for range 2 { // the second time after a restart
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
		if err != nil {
			log.Fatal(err)
		}
		receipt, err := c.Publish(ctx, "example id", []byte("1:0"), client.As("ben"), client.ID("goal-1"))
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(receipt.Seq, receipt.Duplicate)
		cancel()
		c.Close()
	}
	// Output:
	// 1 false
	// 1 true
}

// A replay ends by itself. FromTime and UntilTime would bound it by the clock.
func ExampleClient_Read() {
	ctx := context.Background()
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	for _, text := range []string{"kick-off", "goal", "half-time"} {
		if _, err := c.Publish(ctx, "example read", []byte(text)); err != nil {
			log.Fatal(err)
		}
	}

	for msg, err := range c.Read(ctx, "example read", client.After(1)) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(msg.Seq, string(msg.Payload))
	}
	// Output:
	// 2 goal
	// 3 half-time
}

// A consumer saves its place once for each batch, together with what it has made of the messages.
func ExampleClient_SubscribeBatches() {
	ctx := context.Background()
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	for i := range 100 {
		if _, err := c.PublishAsync(ctx, "example batches", fmt.Appendf(nil, "%d", i)); err != nil {
			log.Fatal(err)
		}
	}

	total, saved := 0, uint64(0)
	for batch, err := range c.SubscribeBatches(ctx, "example batches", client.After(saved), client.Until(100)) {
		if err != nil {
			log.Fatal(err)
		}
		total += len(batch)
		saved = batch[len(batch)-1].Seq // in one transaction with the rest
	}
	fmt.Println(total, saved)
	// Output: 100 100
}

// Who publishes a question and waits for answers must not miss those that come at once.
func ExampleOnReady() {
	ctx := context.Background()
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ask := client.OnReady(func(uint64) {
		if _, err := c.PublishAsync(ctx, "example ready", []byte("who is there?")); err != nil {
			log.Fatal(err)
		}
	})
	for msg, err := range c.Subscribe(ctx, "example ready", client.FromNow(), ask) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(string(msg.Payload))
		break
	}
	// Output: who is there?
}

// Readers get a gap in place of a redacted message, from now on and for ever.
func ExampleClient_Redact() {
	ctx := context.Background()
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	for _, text := range []string{"hello", "something rude", "bye"} {
		if _, err := c.Publish(ctx, "example redact", []byte(text)); err != nil {
			log.Fatal(err)
		}
	}

	if err := c.Redact(ctx, "example redact", 2); err != nil {
		log.Fatal(err)
	}
	for m, err := range c.Read(ctx, "example redact") {
		if err != nil {
			log.Fatal(err)
		}
		if m.Gap != nil {
			fmt.Println(m.Seq, m.Gap.Reason)
			continue
		}
		fmt.Println(m.Seq, string(m.Payload))
	}
	// Output:
	// 1 hello
	// 2 redacted
	// 3 bye
}

func ExampleClient_Rooms() {
	ctx := context.Background()
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	for _, room := range []string{"example rooms/b", "example rooms/a"} {
		if _, err := c.Publish(ctx, room, []byte("hello")); err != nil {
			log.Fatal(err)
		}
	}

	for room, err := range c.Rooms(ctx, "example rooms/") {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(room.Room, room.Last)
	}
	// Output:
	// example rooms/a 1
	// example rooms/b 1
}

func ExampleClient_Stats() {
	ctx := context.Background()
	c, err := client.DialProfile(ctx, os.Getenv("ROOMLOG_PROFILE"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Publish(ctx, "example stats", []byte("hello")); err != nil {
		log.Fatal(err)
	}

	s := c.Stats() // package clientprom hands the same to Prometheus
	fmt.Println(s.Acked, "acked,", s.Unacked, "without an answer")
	// Output: 1 acked, 0 without an answer
}
