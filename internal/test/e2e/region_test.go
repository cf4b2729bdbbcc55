//go:build system

package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// region is another cluster, in another region, and the clients that a recipe can send there.
type region struct {
	copies []*process
	ledger *ledger
	to     atomic.Pointer[client.Client] // where clients write
	sent   time.Time                     // when they were told to write elsewhere
	lost   time.Time                     // when the first region was gone; zero = it never was
}

// send has all clients use these nodes from now on.
func (r *region) send(nodes []string) {
	c, err := client.New(client.Config{Nodes: nodes, Timeout: 5 * time.Second})
	if err != nil {
		panic(err) // the handler of the recipe's words tells it
	}
	r.sent = time.Now()
	r.to.Store(c)
}

// cookInTwoRegions runs the commands of a recipe while clients write, first in the one cluster, and
// in the end in the other one. All that was acknowledged is there.
func (k *kitchen) cookInTwoRegions(script string) {
	t, members := k.t, k.nodes[:k.place.members]
	k.region = &region{ledger: newLedger()}
	k.region.copies = startClusterWith(t, 3, func(i int, p *proc.Process) {
		p.Name = fmt.Sprint("m", i+1)
	})
	k.nodes = append(k.nodes, k.region.copies...)
	there, here := connect(t, members...), connect(t, k.region.copies...)
	k.region.to.Store(there)
	k.backups = newBackups(t, members...)
	writing, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for i := range 4 {
		writers.Go(func() { k.region.ledger.write(writing, k.region.to.Load, i) })
	}
	defer writers.Wait()
	defer stop()
	time.Sleep(time.Second)
	if k.place.before != nil {
		k.place.before(k)
	}
	k.run(script)
	time.Sleep(time.Second)
	stop()
	writers.Wait()
	if k.region.sent.IsZero() {
		t.Fatal("the clients were not sent to the other region")
	}
	t.Logf("no write was acknowledged for %v", k.region.ledger.pause)
	settled(t, members...)
	settled(t, k.region.copies...)
	if k.region.lost.IsZero() {
		k.region.ledger.check(t, here, time.Time{}, time.Time{})
		return
	}
	sameSums(t, time.Minute, there, here)
	// the last writes before the end of the region may be missing, as the recipe says
	k.region.ledger.check(t, here, k.region.lost.Add(-5*time.Second), k.region.sent)
}

// loseRegion has the other cluster follow the first one, whose nodes then end all at once.
func (k *kitchen) loseRegion() {
	k.t.Helper()
	members, here := k.nodes[:k.place.members], connect(k.t, k.region.copies...)
	var urls []string
	for _, p := range members {
		urls = append(urls, strings.TrimPrefix(p.url, "http://"))
	}
	follow(k.t, here, urls...)
	following(k.t, here, time.Minute)
	time.Sleep(5 * time.Second) // some writes come through the link
	k.region.lost = time.Now()
	for _, p := range members {
		p.kill()
	}
}
