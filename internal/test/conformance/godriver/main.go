//go:build system && unix

// Command godriver is the conformance suite's driver for the Go client. See ../README.md.
package main

import (
	"bytes"
	"cmp"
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
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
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
		r, err := d.execute(c)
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
	ctx        context.Context // of all calls of the client; SIGUSR2 cancels it
	cancel     context.CancelFunc
	isReady    bool // the watch has said so
	lock       *client.Lock
	nextChange func() (*api.Object, error, bool)
	stopWatch  func()
}

func (d *driver) execute(c command) (reply, error) {
	if c.Op == "open" {
		return reply{}, d.open(c)
	}
	ctx := d.ctx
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
	case "rewrite":
		return replyOf(db.Update(ctx, c.Bucket, key, func(versions []api.Value) ([]byte, error) { return versions[0].Data, nil }))
	case "burst", "upload":
		return burst(ctx, db, c)
	case "configure_bucket":
		ttl := time.Duration(c.Settings.TTLMS) * time.Millisecond
		config := client.BucketConfig{Resolve: c.Settings.Resolve, Index: c.Settings.Index, TTL: ttl}
		if ms := c.Settings.KeepChangesMS; ms != nil {
			config.KeepChanges = new(time.Duration(*ms) * time.Millisecond)
		}
		if ms := c.Settings.KeepHistoryMS; ms != nil {
			config.KeepHistory = new(time.Duration(*ms) * time.Millisecond)
		}
		_, err := db.ConfigureBucket(ctx, c.Bucket, config)
		return reply{}, err
	case "drop_index":
		return reply{}, db.DropIndex(ctx, c.Bucket, c.By)
	case "drop_bucket":
		return reply{}, db.DropBucket(ctx, c.Bucket)
	case "delete_prefix":
		deleted, err := db.DeletePrefix(ctx, c.Bucket, string(c.Prefix))
		return reply{Deleted: int(deleted)}, err
	case "count":
		count, err := db.Count(ctx, c.Bucket, string(c.Prefix), client.Query{By: c.By, Is: c.Is, Range: bounds})
		return reply{Count: int(count)}, err
	case "list_page":
		return replyOfPage(db.ListPage(ctx, c.Bucket, string(c.Prefix), c.Limit, c.Cursor))
	case "group_page":
		return replyOfPage(db.GroupPage(ctx, c.Bucket, string(c.Prefix), bounds, c.Cursor))
	case "find_page":
		return replyOfPage(db.FindPage(ctx, c.Bucket, client.Query{By: c.By, Is: c.Is, Prefix: string(c.Prefix), Range: bounds}, c.Cursor))
	case "list":
		return list(db.List(ctx, c.Bucket, string(c.Prefix)))
	case "list_changed":
		since, err := time.Parse(time.RFC3339, c.Since)
		if err != nil {
			return reply{}, err
		}
		return list(db.ListChanged(ctx, c.Bucket, string(c.Prefix), since, time.Time{}))
	case "history":
		return history(ctx, db, c)
	case "erase":
		return replyOf(db.Erase(ctx, c.Bucket, key))
	case "undo":
		return undo(ctx, db, c)
	case "scan":
		return collect(db.Scan(ctx, c.Bucket, string(c.Prefix)))
	case "group":
		return collect(db.Group(ctx, c.Bucket, string(c.Prefix), bounds))
	case "find":
		return collect(db.Find(ctx, c.Bucket, client.Query{By: c.By, Is: c.Is, Prefix: string(c.Prefix), Range: bounds}))
	case "batch":
		return batch(ctx, db, c)
	case "commit":
		return commit(ctx, db, c)
	case "transact":
		return transact(ctx, db, c)
	case "watch":
		d.isReady = false
		d.nextChange, d.stopWatch = iter.Pull2(db.WatchWithReady(ctx, c.Bucket, string(c.Prefix), func() { d.isReady = true }))
		return reply{}, nil
	case "changes":
		return changes(ctx, db, c)
	case "next":
		object, err, ok := d.nextChange()
		if !ok {
			return reply{}, errors.New("the watch has ended")
		}
		r, err := replyOf(object, err)
		r.Ready = d.isReady
		return r, err
	case "lock":
		return d.hold(db.Lock(ctx, c.Bucket, key, c.Value))
	case "try_lock":
		return d.hold(db.TryLock(ctx, c.Bucket, key, c.Value))
	case "await_lost":
		<-d.lock.Context().Done()
		return reply{}, nil
	case "unlock":
		return reply{}, d.lock.Unlock()
	}
	return reply{}, fmt.Errorf("unknown op %q", c.Op)
}

func (d *driver) hold(lock *client.Lock, err error) (reply, error) {
	if err != nil {
		return reply{}, err
	}
	d.lock = lock
	return reply{Token: strconv.FormatUint(lock.Token, 10)}, nil
}

func (d *driver) open(c command) error {
	if d.stopWatch != nil {
		d.stopWatch()
	}
	if d.client != nil {
		d.cancel()
		d.client.Close()
	}
	d.ctx, d.cancel = signal.NotifyContext(context.Background(), syscall.SIGUSR2)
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
		At:          o.At,
		Where:       string(o.Where),
		Fields:      strings.Join(o.Fields, ","),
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

func burst(ctx context.Context, db *client.Client, c command) (reply, error) {
	errs := make([]error, c.Calls)
	var calls sync.WaitGroup
	for i := range errs {
		key := fmt.Sprintf("%s/%d", c.Key, i)
		calls.Go(func() {
			if c.Op == "upload" || i%10 == 0 {
				_, errs[i] = db.Put(ctx, c.Bucket, key, c.Value)
			} else {
				_, errs[i] = db.Get(ctx, c.Bucket, key)
			}
		})
	}
	calls.Wait()
	return reply{Calls: len(errs)}, cmp.Or(errs...)
}

func replyOfPage(page *api.Page[api.Object], err error) (reply, error) {
	if err != nil {
		return reply{}, err
	}
	r := reply{Cursor: page.Cursor, Examined: page.Examined}
	for _, object := range page.Keys {
		one := versionsOf(object.Context, object.Values)
		one.Key = []byte(object.Key)
		r.Objects = append(r.Objects, one)
	}
	return r, nil
}

func history(ctx context.Context, db *client.Client, c command) (r reply, _ error) {
	for version, err := range db.History(ctx, c.Bucket, string(c.Key)) {
		if err != nil {
			return r, err
		}
		read, err := replyOf(db.With(client.Options{At: version.Modified}).Get(ctx, c.Bucket, string(c.Key)))
		if err != nil {
			return r, err
		}
		r.Objects = append(r.Objects, versionsOf("", version.Values), read)
	}
	return r, nil
}

func undo(ctx context.Context, db *client.Client, c command) (reply, error) {
	job, err := admin.StartUndo(ctx, db, c.Bucket, api.UndoRequest{Since: c.Since, Keys: []api.Key{api.Key(c.Key)}})
	if err != nil {
		return reply{}, err
	}
	job, err = admin.AwaitJob(ctx, db, job.ID)
	if err != nil {
		return reply{}, err
	}
	return reply{Count: int(job.Progress.Restored)}, nil
}

func list(keys iter.Seq2[string, error]) (r reply, _ error) {
	for key, err := range keys {
		if err != nil {
			return r, err
		}
		r.Objects = append(r.Objects, reply{Key: []byte(key)})
	}
	return r, nil
}

func changes(ctx context.Context, db *client.Client, c command) (r reply, _ error) {
	onReset := func(reason api.ResetReason) error {
		r.Resets = append(r.Resets, reason)
		return nil
	}
	for page, err := range db.Changes(ctx, c.Bucket, string(c.Prefix), c.Since, onReset) {
		if client.IsTemporary(err) {
			continue
		}
		if err != nil {
			return r, err
		}
		for _, change := range page.Changes {
			object := versionsOf(change.Context, change.Values)
			object.Key = []byte(change.Key)
			r.Objects = append(r.Objects, object)
		}
		r.Token = page.Token
		if !page.More {
			break
		}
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
		keys = append(keys, api.BucketKey{Bucket: c.Bucket, Key: api.Key(key)})
	}
	err := db.Transact(ctx, keys, func(txn *client.Txn) error {
		r.Calls++
		for _, key := range keys {
			value, _ := txn.Get(key.Bucket, string(key.Key))
			txn.Put(key.Bucket, string(key.Key), slices.Concat(value.Data, c.Value))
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
	case errors.Is(err, client.ErrLockHeld):
		failure.Code = conformance.CodeLockHeld
	case errors.As(err, &e):
		failure.Code = e.Code
		failure.Outcome = e.Outcome
	}
	return failure
}
