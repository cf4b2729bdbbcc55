//go:build system

package perf

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// TestLinearizableComparedWithBuild is TestComparedWithBuild for DynamoDB's writes, the Go client's locks,
// and busy keys. All requests go to random nodes.
func TestLinearizableComparedWithBuild(t *testing.T) {
	if *otherBuild == "" {
		t.Skip("SKIPPED: pass -other-build with the path of a rondo program")
	}
	sides := [2]*linearizableSide{newLinearizableSide(t, startCluster(t, 3)), newLinearizableSide(t, startOtherBuild(t))}

	var rows []*row
	for _, operation := range []struct {
		name string
		send func(*linearizableSide, itemID) error
	}{
		{"PutItem", (*linearizableSide).putItem},
		{"PutItem if absent", (*linearizableSide).createItem},
		{"UpdateItem", (*linearizableSide).updateItem},
		{"TransactWriteItems", (*linearizableSide).transactItems},
		{"Lock and Unlock", (*linearizableSide).lockAndUnlock},
		{"UpdateItem of a busy item", func(s *linearizableSide, _ itemID) error { return s.updateItem(0) }},
	} {
		t.Run(operation.name, func(t *testing.T) {
			rate := &row{name: operation.name + ", per second"}
			cost := &row{name: operation.name + ", CPU"}
			for round := range *rounds {
				var counts [2]atomic.Int64
				var costs [2]time.Duration
				for _, i := range sideOrder(round) {
					costs[i] = cpuPerOperation(t, sides[i].nodes, func(id itemID) error {
						counts[i].Add(1)
						return operation.send(sides[i], id)
					})
				}
				t.Logf("%d / %d in %v, with %v / %v of CPU each", counts[0].Load(), counts[1].Load(), itemTurn, costs[0], costs[1])
				rate.ratios = append(rate.ratios, float64(counts[0].Load())/float64(counts[1].Load()))
				cost.ratios = append(cost.ratios, quotient(costs[0], costs[1]))
			}
			rows = append(rows, rate, cost)
		})
	}
	for _, callers := range []int{16, 256} {
		name := fmt.Sprintf("Commits of %d clients on a busy key", callers)
		t.Run(name, func(t *testing.T) {
			rate := &row{name: name + ", per second"}
			for round := range *rounds {
				var rates [2]float64
				for _, i := range sideOrder(round) {
					rates[i] = busyKeyRate(t, sides[i].urls, callers, 2*time.Second)
					awaitIdle(t, sides[i].nodes)
				}
				t.Logf("%.0f / %.0f per second", rates[0], rates[1])
				rate.ratios = append(rate.ratios, rates[0]/rates[1])
			}
			rows = append(rows, rate)
		})
	}

	var table strings.Builder
	printRows(&table, "this build / the other", rows)
	t.Log(table.String())
}

// sideOrder lets the two sides take turns in going first.
func sideOrder(round int) [2]int { return [2]int{round % 2, 1 - round%2} }

// linearizableSide is the cluster of one build, with a table and the linearizable bucket "b".
type linearizableSide struct {
	*itemClient
	urls  []string
	locks *client.Client
}

func newLinearizableSide(t *testing.T, nodes []*proc.Process) *linearizableSide {
	transport := &http.Transport{MaxIdleConnsPerHost: itemClients}
	t.Cleanup(transport.CloseIdleConnections)
	s := &linearizableSide{itemClient: &itemClient{nodes: nodes, accessKey: "anonymous", transport: transport}}
	for _, p := range nodes {
		s.urls = append(s.urls, p.URL())
	}
	var err error
	s.locks, err = client.New(client.Config{Nodes: s.urls})
	require.NoError(t, err)
	t.Cleanup(s.locks.Close)

	connect(t, nodes[0])("PUT", "/v1/buckets/b", `{"consistency":"linearizable"}`)
	s.createBuckets(t)
	return s
}

func (s *linearizableSide) createItem(id itemID) error {
	const format = `{"TableName":"table","ConditionExpression":"attribute_not_exists(pk)","Item":{"pk":{"S":%q},"sk":{"S":%q}%s}}`
	return s.sendSigned("PutItem", fmt.Sprintf(format, id.hashKey(), rand.Text(), typedAttributes))
}

// transactItems updates two items that only this client uses. Like the SDKs, it sends a token.
func (s *linearizableSide) transactItems(id itemID) error {
	update := func(id itemID) string {
		return `{"Update":{"TableName":"table","Key":{` + id.keyAttributes() + `},"UpdateExpression":"ADD n :one","ExpressionAttributeValues":{":one":{"N":"1"}}}}`
	}
	other := (id + itemClients) % (itemCount / itemClients * itemClients)
	return s.sendSigned("TransactWriteItems", `{"ClientRequestToken":"`+rand.Text()+`","TransactItems":[`+update(id)+`,`+update(other)+`]}`)
}

func (s *linearizableSide) lockAndUnlock(id itemID) error {
	lock, err := s.locks.TryLock(context.Background(), "b", fmt.Sprint("lock", id), []byte("holder"))
	if err != nil {
		return err
	}
	return lock.Unlock()
}
