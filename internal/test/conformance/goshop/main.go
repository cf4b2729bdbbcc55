//go:build system

// Command goshop is an example application that the conformance suite runs to test the Go client.
// See "The shop" in ../README.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

const customers = 4

func main() {
	db := must(client.New(client.Config{Nodes: strings.Split(os.Args[1], ","), Timeout: time.Minute}))
	orders := must(strconv.Atoi(os.Args[3]))
	var group sync.WaitGroup
	for customer := range customers {
		group.Go(func() {
			for order := customer; order < orders; order += customers {
				buy(context.Background(), db, os.Args[2], order)
			}
		})
	}
	group.Wait()
}

func buy(ctx context.Context, db *client.Client, shop string, order int) {
	must(wish(ctx, db, shop, order))
	must(db.With(client.Options{IfAbsent: true}).Put(ctx, "orders", fmt.Sprint(shop, "/", order), []byte(`{"item":"tea"}`)))
	must(db.With(client.Options{Once: true}).Patch(ctx, "sales", shop, []byte(`{"sold":{"$add":1}}`)))
}

func wish(ctx context.Context, db *client.Client, shop string, item int) (*api.Object, error) {
	object, err := db.Update(ctx, "wishes", shop, func(versions []api.Value) ([]byte, error) {
		union := []int{item}
		for _, version := range versions {
			var items []int
			if err := json.Unmarshal(version.Data, &items); err != nil {
				return nil, err
			}
			union = append(union, items...)
		}
		slices.Sort(union)
		return json.Marshal(slices.Compact(union))
	})
	if e, ok := errors.AsType[*client.Error](err); ok && e.Outcome == api.Unknown {
		return wish(ctx, db, shop, item) // a union can be applied twice
	}
	return object, err
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}
