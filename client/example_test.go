package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"maps"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

func Example() {
	rondo, err := client.New(client.Config{Nodes: nodes, Timeout: 2 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	defer rondo.Close()
	ctx := context.Background()

	if _, err := rondo.Put(ctx, "greetings", "en", []byte("hello")); err != nil {
		log.Fatal(err)
	}
	greeting, err := rondo.Get(ctx, "greetings", "en")
	if err != nil {
		log.Fatal(err)
	}
	for _, version := range greeting.Values {
		fmt.Printf("%s\n", version.Data)
	}
	missing, err := rondo.Get(ctx, "greetings", "tlh")
	fmt.Println(len(missing.Values), err)
	// Output:
	// hello
	// 0 <nil>
}

func ExampleClient_GetAll() {
	rondo, err := client.New(client.Config{Nodes: nodes})
	if err != nil {
		log.Fatal(err)
	}
	defer rondo.Close()
	ctx := context.Background()
	if _, err := rondo.Batch(ctx, "words", []api.Operation{
		{Key: "de", Value: api.Value{Data: []byte("Wort"), ContentType: "text/plain"}},
		{Key: "fr", Value: api.Value{Data: []byte("mot"), ContentType: "text/plain"}},
	}); err != nil {
		log.Fatal(err)
	}
	for word, err := range rondo.GetAll(ctx, "words", []string{"de", "tlh", "fr"}) {
		if err != nil {
			log.Fatal(word.Key, err)
		}
		for _, version := range word.Values {
			fmt.Printf("%s: %s\n", word.Key, version.Data)
		}
	}
	// Output:
	// de: Wort
	// fr: mot
}

// Two devices have changed the same cart concurrently. The next update merges their siblings, and
// adds an item.
func ExampleClient_Update() {
	rondo, err := client.New(client.Config{Nodes: nodes})
	if err != nil {
		log.Fatal(err)
	}
	defer rondo.Close()
	ctx := context.Background()
	for _, cart := range []string{`["tea"]`, `["milk"]`} {
		apart := rondo.With(client.Options{Context: client.NoContext})
		if _, err := apart.Put(ctx, "carts", "alice", []byte(cart)); err != nil {
			log.Fatal(err)
		}
	}

	// merge returns the union of all versions, so no item is lost regardless of the order of
	// writes.
	merge := func(versions []api.Value) (map[string]bool, error) {
		cart := map[string]bool{}
		for _, version := range versions {
			var items []string
			if err := json.Unmarshal(version.Data, &items); err != nil {
				return nil, err
			}
			for _, item := range items {
				cart[item] = true
			}
		}
		return cart, nil
	}
	_, err = rondo.Update(ctx, "carts", "alice", func(versions []api.Value) ([]byte, error) {
		cart, err := merge(versions)
		if err != nil {
			return nil, err
		}
		cart["bread"] = true
		return json.Marshal(slices.Sorted(maps.Keys(cart)))
	})
	if err != nil {
		log.Fatal(err)
	}
	cart, err := rondo.Get(ctx, "carts", "alice")
	if err != nil {
		log.Fatal(err)
	}
	for _, version := range cart.Values {
		fmt.Printf("%s\n", version.Data)
	}
	// Output: ["bread","milk","tea"]
}

// A session reads from only one replica, but still sees its own writes.
func ExampleClient_Session() {
	rondo, err := client.New(client.Config{Nodes: nodes})
	if err != nil {
		log.Fatal(err)
	}
	defer rondo.Close()
	ctx := context.Background()

	user := rondo.Session().With(client.Options{R: "one"})
	if _, err := user.Put(ctx, "profiles", "bob", []byte(`{"name":"Bob"}`)); err != nil {
		log.Fatal(err)
	}
	profile, err := user.Get(ctx, "profiles", "bob")
	if err != nil {
		log.Fatal(err)
	}
	for _, version := range profile.Values {
		fmt.Printf("%s\n", version.Data)
	}
	// Output: {"name":"Bob"}
}

func ExampleClient_List() {
	rondo, err := client.New(client.Config{Nodes: nodes})
	if err != nil {
		log.Fatal(err)
	}
	defer rondo.Close()
	ctx := context.Background()
	for _, key := range []string{"nl/amsterdam", "de/berlin", "de/bonn"} {
		if _, err := rondo.Put(ctx, "cities", key, nil); err != nil {
			log.Fatal(err)
		}
	}
	for key, err := range rondo.List(ctx, "cities", "de/") {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(key)
	}
	// Unordered output:
	// de/berlin
	// de/bonn
}

// A chat room is a group, so its messages are stored together in key order. This lists the latest
// ones first.
func ExampleClient_Group() {
	rondo, err := client.New(client.Config{Nodes: nodes})
	if err != nil {
		log.Fatal(err)
	}
	defer rondo.Close()
	ctx := context.Background()
	// Do this once, before the first write: rondo buckets set messages --group /
	settings := client.Request{
		Method: "PUT", Path: "/v1/buckets/messages", Body: []byte(`{"group":"/"}`),
	}
	if err := rondo.Do(ctx, settings, nil); err != nil {
		log.Fatal(err)
	}
	for key, message := range map[string]string{
		"room42/2026-12-19T10:00:00Z": "Hello?",
		"room42/2026-12-19T10:00:07Z": "Hi!",
		"room42/2026-12-20T08:30:00Z": "Good morning.",
		"room43/2026-12-20T08:31:00Z": "Is this room 42?",
	} {
		if _, err := rondo.Put(ctx, "messages", key, []byte(message)); err != nil {
			log.Fatal(err)
		}
	}

	latest := client.Range{Reverse: true, Limit: 2}
	for message, err := range rondo.Group(ctx, "messages", "room42/", latest) {
		if err != nil {
			log.Fatal(err)
		}
		for _, version := range message.Values {
			fmt.Printf("%s: %s\n", message.Key, version.Data)
		}
	}
	// Output:
	// room42/2026-12-20T08:30:00Z: Good morning.
	// room42/2026-12-19T10:00:07Z: Hi!
}

// makeLinearizable configures a bucket for conditional writes. Do this once, before the first
// write: rondo buckets set BUCKET --consistency linearizable
func makeLinearizable(rondo *client.Client, bucket string) {
	settings := client.Request{
		Method: "PUT", Path: "/v1/buckets/" + bucket,
		Body: []byte(`{"consistency":"linearizable"}`),
	}
	if err := rondo.Do(context.Background(), settings, nil); err != nil {
		log.Fatal(err)
	}
}

// Only one process at a time writes the report. If it dies, another can take over after ten
// seconds.
func ExampleClient_Lock() {
	rondo, err := client.New(client.Config{Nodes: nodes})
	if err != nil {
		log.Fatal(err)
	}
	defer rondo.Close()
	makeLinearizable(rondo, "locks")

	locks := rondo.With(client.Options{TTL: 10 * time.Second})
	lock, err := locks.Lock(context.Background(), "locks", "report", []byte("worker 7"))
	if err != nil {
		log.Fatal(err)
	}
	write := func(ctx context.Context, token uint64) { // ctx is cancelled if the lock is lost
		fmt.Println("writing", ctx.Err() == nil, token > 0)
	}
	write(lock.Context(), lock.Token)
	if err := lock.Unlock(); err != nil {
		log.Fatal(err)
	}
	// Output: writing true true
}

// Two people want the same address, and one of them gets it.
func ExampleIsPreconditionFailed() {
	rondo, err := client.New(client.Config{Nodes: nodes})
	if err != nil {
		log.Fatal(err)
	}
	defer rondo.Close()
	makeLinearizable(rondo, "addresses")

	register := rondo.With(client.Options{IfAbsent: true})
	for _, user := range []string{"ann", "bob"} {
		_, err := register.Put(context.Background(), "addresses", "a@example.org", []byte(user))
		switch {
		case err == nil:
			fmt.Println(user, "has it")
		case client.IsPreconditionFailed(err):
			fmt.Println(user, "must choose another one")
		default:
			log.Fatal(err)
		}
	}
	// Output:
	// ann has it
	// bob must choose another one
}

// An error reports whether a write may have been applied.
func ExampleError() {
	rondo, err := client.New(client.Config{Nodes: []string{"127.0.0.1:1"}}) // nothing listens on this port
	if err != nil {
		log.Fatal(err)
	}
	defer rondo.Close()

	_, err = rondo.Put(context.Background(), "carts", "alice", []byte("[]"))
	var e *client.Error
	switch {
	case err == nil:
		fmt.Println("written")
	case errors.As(err, &e) && e.Outcome == api.Unknown:
		fmt.Println("some replica may have it: read the key before you write again")
	default:
		fmt.Println("no replica has it")
	}
	// Output: no replica has it
}

// A process watches its settings. It receives their current values first, and then every change.
func ExampleClient_Watch() {
	rondo, err := client.New(client.Config{Nodes: nodes})
	if err != nil {
		log.Fatal(err)
	}
	defer rondo.Close()
	ctx := context.Background()
	if _, err := rondo.Put(ctx, "settings", "shop/color", []byte("red")); err != nil {
		log.Fatal(err)
	}
	for setting, err := range rondo.Watch(ctx, "settings", "shop/") {
		if err != nil {
			log.Print(err) // keep using the current settings
			continue
		}
		for _, version := range setting.Values { // none if the key was deleted
			fmt.Printf("%s is %s\n", setting.Key, version.Data)
			if string(version.Data) == "blue" {
				return
			}
		}
		if _, err := rondo.Put(ctx, "settings", "shop/color", []byte("blue")); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// shop/color is red
	// shop/color is blue
}
