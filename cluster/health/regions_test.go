package health

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
)

// regionsOf builds a cluster from a text such as "eu=aaa us:replica=add", with one letter for each
// member's health, as in clusterOf.
func regionsOf(text string) (*api.Cluster, *api.Ring) {
	cluster := &api.Cluster{Name: "c", Ring: 1}
	ring := &api.Ring{Ring: 1, Partitions: make([]api.Partition, 12)}
	for field := range strings.FieldsSeq(text) {
		name, health, _ := strings.Cut(field, "=")
		name, replica := strings.CutSuffix(name, ":replica")
		cluster.Regions = append(cluster.Regions, api.Region{
			Name: name, Role: api.RoleOf(replica), Members: len(health), Alive: strings.Count(health, "a"),
		})
		one, _ := clusterOf(health)
		for i, m := range one.Members {
			m.Name = fmt.Sprint(name, i+1)
			m.ID = "id-" + m.Name
			m.Region = name
			cluster.Members = append(cluster.Members, m)
		}
		for p := range ring.Partitions {
			for i := range min(3, len(health)) {
				ring.Partitions[p].Owners = append(ring.Partitions[p].Owners, fmt.Sprint(name, (p+i)%len(health)+1))
			}
		}
	}
	return cluster, ring
}

func TestHealthsWithRegions(t *testing.T) {
	for text, want := range map[string]string{
		"eu=aaa us=aaa":         "Healthy: 6 of 6 nodes up, every key has 3 replicas in eu and 3 replicas in us; any 2 nodes can fail without stopping quorum requests.",
		"eu=aaa us:replica=a":   "Healthy: 4 of 4 nodes up, every key has 3 replicas in eu and 1 replica in us; any one node can fail without stopping quorum requests.",
		"eu=aaa us:replica=ddd": "Degraded: region us is unreachable; local requests continue in eu; quorum and linearizable requests continue; any one more node can fail.",
		"eu=aad us:replica=ddd": "Degraded: region us is unreachable, and eu3 is down; local requests continue in eu; quorum and linearizable requests continue; one more failure may stop quorum reads and writes for all keys. Start or reconnect eu3; to replace a node that has lost its data, start an empty node with the same name.",
		"eu=aaa us=ddaa":        "Degraded: us1 and us2 are down; local requests continue in eu; local requests fail in us for 50 % of the keys; quorum and linearizable requests continue; one more failure may stop quorum reads and writes for 50 % of the keys. Start or reconnect us1 and us2; to replace a node that has lost its data, start an empty node with the same name.",
		"ap=aaa eu=aaa us=ddd":  "Degraded: region us is unreachable; local requests continue in ap and eu; quorum and linearizable requests continue; any one more node can fail.",
		"eu=aaa us=ddd":         `Unavailable: quorum and linearizable requests fail for all keys: region us is unreachable; local requests continue in eu; reconnect the region or, if it is permanently lost and not just cut off from this node, preview a forced failover with POST /v1/cluster/ring and the body {"promote":"eu","force":true,"dry_run":true}.`,
		"eu=ddd us:replica=aaa": `Unavailable: quorum and linearizable requests fail for all keys: region eu is unreachable; local reads continue in us; reconnect the region or, if it is permanently lost and not just cut off from this node, preview a forced failover with POST /v1/cluster/ring and the body {"promote":"us","force":true,"dry_run":true}.`,
		"eu=ddd us:replica=add": "Unavailable: quorum and linearizable requests fail for all keys: region eu is unreachable, and us2 and us3 are down; local requests fail in us for all keys; reconnect the region, and bring the other nodes back.",
		"eu=add us:replica=aaa": "Unavailable: quorum and linearizable requests fail for all keys: eu2 and eu3 are down; local requests fail in eu for all keys; local reads continue in us; bring one of them back.",
		"eu=add us:replica=ddd": "Unavailable: quorum and linearizable requests fail for all keys: region us is unreachable, and eu2 and eu3 are down; local requests fail in eu for all keys; bring one of them back.",
	} {
		v := of(regionsOf(text))
		assert.Equal(t, want, v.Message, text)
		assert.Regexp(t, "^"+v.Status, strings.ToLower(want), text)
	}
}

func TestHighLagDegrades(t *testing.T) {
	cluster, ring := regionsOf("eu=aaa us:replica=aaa")
	cluster.Regions[1].LagS = new(59.0)
	v := of(cluster, ring)
	assert.Equal(t, Healthy, v.Status, "with a lag of 59 s: %s", v.Message)
	cluster.Regions[1].LagS = new(300.0)
	if v := of(cluster, ring); !strings.HasPrefix(v.Message, "Degraded: region us is 5m") {
		t.Errorf("with a lag of 300 s: got %s, want the prefix %q", v.Message, "Degraded: region us is 5m")
	}
}

func TestFencedNodeIsUnavailable(t *testing.T) {
	cluster, ring := regionsOf("eu=aaa us:replica=ddd")
	cluster.Fenced = true
	v := of(cluster, ring)
	assert.Equal(t, Unavailable, v.Status, v.Status)
	assert.Equal(t, fencedMessage, v.Message, v.Status)
}
