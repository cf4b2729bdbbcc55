//go:build system

// Command godriver is the conformance suite's driver for the Go client. See ../README.md.
package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"log"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/conformance"
)

type (
	command = conformance.Command
	reply   = conformance.Reply
)

func main() {
	var d driver
	replies := json.NewEncoder(os.Stdout)
	for commands := json.NewDecoder(os.Stdin); commands.More(); {
		var c command
		if err := commands.Decode(&c); err != nil {
			log.Fatal(err)
		}
		r, err := d.execute(context.Background(), c)
		if err != nil {
			r.Error = failureOf(err)
		}
		if err := replies.Encode(r); err != nil {
			log.Fatal(err)
		}
	}
}

type driver struct {
	client     *client.Client
	lock       *client.Lock
	nextChange func() (*api.Object, error, bool)
	stopWatch  func()
}

func (d *driver) execute(ctx context.Context, c command) (reply, error) {
	if c.Op == "open" {
		return reply{}, d.open(c)
	}
	db := d.client.With(optionsOf(c.Options))
	key := string(c.Key)
	bounds := client.Range{From: c.From, To: c.To, Reverse: c.Reverse, Limit: c.Limit}
	switch c.Op {
	case "get":
		return replyOf(db.Get(ctx, c.Bucket, key))
	case "put":
		return replyOf(db.Put(ctx, c.Bucket, key, c.Value))
	case "patch":
		return replyOf(db.Patch(ctx, c.Bucket, key, c.Value))
	case "delete":
		return replyOf(db.Delete(ctx, c.Bucket, key))
	case "update":
		return update(ctx, db, c)
	case "list":
		return list(ctx, db, c)
	case "group":
		return collect(db.Group(ctx, c.Bucket, string(c.Prefix), bounds))
	case "find":
		return collect(db.Find(ctx, c.Bucket, client.Query{By: c.By, Is: c.Is, Range: bounds}))
	case "batch":
		return batch(ctx, db, c)
	case "commit":
		return commit(ctx, db, c)
	case "transact":
		return transact(ctx, db, c)
	case "watch":
		d.nextChange, d.stopWatch = iter.Pull2(db.Watch(ctx, c.Bucket, string(c.Prefix)))
		return reply{}, nil
	case "next":
		object, err, ok := d.nextChange()
		if !ok {
			return reply{}, errors.New("the watch has ended")
		}
		return replyOf(object, err)
	case "lock":
		lock, err := db.Lock(ctx, c.Bucket, key, c.Value)
		if err != nil {
			return reply{}, err
		}
		d.lock = lock
		return reply{Token: strconv.FormatUint(lock.Token, 10)}, nil
	case "await_lost":
		<-d.lock.Context().Done()
		return reply{}, nil
	case "unlock":
		return reply{}, d.lock.Unlock()
	}
	return reply{}, fmt.Errorf("unknown op %q", c.Op)
}

func (d *driver) open(c command) error {
	if d.stopWatch != nil {
		d.stopWatch()
	}
	if d.client != nil {
		d.client.Close()
	}
	certificate, err := os.ReadFile(os.Getenv("RONDO_CA"))
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(certificate)
	config := client.Config{
		Nodes:    c.Nodes,
		Timeout:  time.Duration(c.TimeoutMS) * time.Millisecond,
		User:     c.User,
		Password: c.Password,
	}
	if strings.HasPrefix(c.Nodes[0], "https:") {
		config.TLS = &tls.Config{RootCAs: roots}
	}
	d.client, err = client.New(config)
	if err == nil && c.Session {
		d.client = d.client.Session()
	}
	return err
}

func optionsOf(o conformance.Options) client.Options {
	return client.Options{
		R:           o.R,
		W:           o.W,
		DW:          o.DW,
		TTL:         time.Duration(o.TTLMS) * time.Millisecond,
		ContentType: o.ContentType,
		Context:     o.Context,
		IfAbsent:    o.IfAbsent,
		IfMatch:     o.IfMatch,
		Once:        o.Once,
		ReturnValue: o.ReturnValue,
		FullReceipt: o.FullReceipt,
	}
}

func update(ctx context.Context, db *client.Client, c command) (reply, error) {
	calls := 0
	r, err := replyOf(db.Update(ctx, c.Bucket, string(c.Key), func(versions []api.Value) ([]byte, error) {
		calls++
		values := versionsOf("", versions).Values
		slices.SortFunc(values, bytes.Compare)
		return append(bytes.Join(values, nil), c.Value...), nil
	}))
	r.Calls = calls
	return r, err
}

func list(ctx context.Context, db *client.Client, c command) (r reply, _ error) {
	for key, err := range db.List(ctx, c.Bucket, string(c.Prefix)) {
		if err != nil {
			return r, err
		}
		r.Objects = append(r.Objects, reply{Key: []byte(key)})
	}
	return r, nil
}

func collect(objects iter.Seq2[*api.Object, error]) (r reply, _ error) {
	for object, err := range objects {
		one, err := replyOf(object, err)
		if err != nil {
			return r, err
		}
		r.Objects = append(r.Objects, one)
	}
	return r, nil
}

func batch(ctx context.Context, db *client.Client, c command) (r reply, _ error) {
	var operations []api.Operation
	for _, o := range c.Operations {
		operations = append(operations, api.Operation{
			Key:     api.Key(o.Key),
			Get:     o.Action == api.TxnGet,
			Patch:   o.Action == api.TxnPatch,
			Delete:  o.Action == api.TxnDelete,
			Value:   api.Value{Data: o.Value},
			Context: o.Context,
		})
	}
	results, err := db.Batch(ctx, c.Bucket, operations)
	for _, result := range results {
		one := versionsOf(result.Context, result.Values)
		if result.Status != http.StatusOK && result.Code != api.CodeKeyNotFound {
			one.Error = failureOf(&client.Error{Problem: result.Problem})
		}
		r.Objects = append(r.Objects, one)
	}
	return r, err
}

func commit(ctx context.Context, db *client.Client, c command) (r reply, _ error) {
	var operations []api.TxnOperation
	for _, o := range c.Operations {
		operations = append(operations, api.TxnOperation{
			Action:  o.Action,
			Bucket:  o.Bucket,
			Key:     api.Key(o.Key),
			Value:   api.Value{Data: o.Value},
			Context: o.Context,
		})
	}
	committed, err := db.Commit(ctx, operations)
	if err != nil {
		return r, err
	}
	r.Replayed = committed.Replayed
	for _, result := range committed.Results {
		r.Objects = append(r.Objects, versionsOf(result.Context, result.Values))
	}
	return r, nil
}

func transact(ctx context.Context, db *client.Client, c command) (r reply, _ error) {
	var keys []api.BucketKey
	for _, key := range c.Keys {
		keys = append(keys, api.BucketKey{Bucket: c.Bucket, Key: string(key)})
	}
	err := db.Transact(ctx, keys, func(txn *client.Txn) error {
		r.Calls++
		for _, key := range keys {
			value, _ := txn.Get(key.Bucket, key.Key)
			txn.Put(key.Bucket, key.Key, slices.Concat(value.Data, c.Value))
		}
		return nil
	})
	return r, err
}

func replyOf(object *api.Object, err error) (reply, error) {
	if err != nil {
		return reply{}, err
	}
	r := versionsOf(object.Context, object.Values)
	r.Key = []byte(object.Key)
	r.Receipt = object.Receipt
	return r, nil
}

func versionsOf(context string, values []api.Value) reply {
	r := reply{Context: context}
	for _, value := range values {
		r.Values = append(r.Values, value.Data)
		r.ContentTypes = append(r.ContentTypes, value.ContentType)
	}
	return r
}

func failureOf(err error) *conformance.Failure {
	failure := &conformance.Failure{Message: err.Error()}
	var e *client.Error
	switch {
	case errors.Is(err, client.ErrResultExpired):
		failure.Code = conformance.CodeResultExpired
	case errors.Is(err, client.ErrLockLost):
		failure.Code = conformance.CodeLockLost
	case errors.As(err, &e):
		failure.Code = e.Code
		failure.Outcome = e.Outcome
	}
	return failure
}
