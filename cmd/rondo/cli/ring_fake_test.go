package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/health"
)

// ringStory is a cluster whose ring changes as a test tells it: each look at the ring goes a step
// further, once a change has begun.
type ringStory struct {
	steps     []ringStep // the first one is stable; the change begins with the second one
	cancelled *ringStep  // what a cancel leads to; nil = there is no cancelling
	at        int
	posted    []string // bodies of changes, dry runs excepted
	planID    string   // a field of the plan, with a comma
	safe      []string // answers to safe-to-stop, with their status first; the last one stays
	refused   string   // the problem that a change meets, with its status first; "" = none
	node      string   // what GET /v1/node answers; "" = left to the fake
}

// ringStep is what a node answers at one moment.
type ringStep struct {
	ring    string // of GET /v1/cluster/ring
	members string // of GET /v1/cluster: name:state, with spaces
	node    string // of GET /v1/node; "" = as before
}

// status cuts "409 {…}".
func status(text string) (int, string) {
	var code int
	fmt.Sscanf(text, "%d", &code)
	return code, strings.TrimSpace(text[3:])
}

func (y *ringStory) answer(r *http.Request, body string) (int, string) {
	step := y.steps[y.at]
	switch r.Method + " " + r.URL.Path {
	case "GET /v1/cluster/ring":
		if y.at > 0 && y.at < len(y.steps)-1 {
			y.at++
		}
		return 200, step.ring
	case "GET /v1/cluster":
		return 200, step.cluster()
	case "GET /v1/cluster/health":
		return step.health()
	case "GET /v1/node":
		if step.node != "" {
			y.node = step.node
		}
		if y.node != "" {
			return 200, y.node
		}
	case "POST /v1/cluster/ring":
		if y.refused != "" {
			return status(y.refused)
		}
		if strings.Contains(body, `"dry_run":true`) {
			return 200, `{"dry_run":true,"plan":` + strings.Replace(growingPlan, `"refused"`, y.planID+`"refused"`, 1) + `}`
		}
		y.posted = append(y.posted, body)
		y.at = 1
		return 202, `{"ring":8,"plan":` + growingPlan + `}`
	case "DELETE /v1/cluster/ring/change":
		if y.cancelled == nil || y.at == 0 {
			return 409, `{"code":"conflict","detail":"no change of the ring is under way",` +
				`"outcome":"not_applied"}`
		}
		y.steps, y.at = []ringStep{*y.cancelled}, 0
		return 202, `{"ring":9}`
	case "PUT /v1/cluster/ring/limit":
		return 200,
			`{"bytes_per_s":33554432,"nodes":["n1","n3"],"failed":{"n2":"it is dead, and takes the limit when it is back"}}`
	case "GET /v1/cluster/safe-to-stop":
		text := y.safe[0]
		if len(y.safe) > 1 {
			y.safe = y.safe[1:]
		}
		return status(text)
	}
	return 0, ""
}

func (s ringStep) health() (int, string) {
	var cluster api.Cluster
	var ring api.Ring
	if err := errors.Join(json.Unmarshal([]byte(s.cluster()), &cluster), json.Unmarshal([]byte(s.ring), &ring)); err != nil {
		return 500, err.Error()
	}
	summary, err := json.Marshal(health.Evaluate(&cluster, &ring, nil, nil))
	if err != nil {
		return 500, err.Error()
	}
	return 200, string(summary)
}

func (s ringStep) cluster() string {
	var version int
	fmt.Sscanf(s.ring, `{"ring":%d`, &version)
	var members []string
	for i, m := range strings.Fields(s.members) {
		name, state, _ := strings.Cut(m, ":")
		members = append(members,
			fmt.Sprintf(`{"name":"%s","id":"a%s","http":"10.0.0.%d:7070","weight":1,"state":"%s",`+
				`"health":"alive","partitions":2,"version":"0.2.0"}`, name, name[1:], i+1, state))
	}
	return fmt.Sprintf(`{"cluster":"shop","ring":%d,"members":[%s],"hints_pending":0,`+
		`"divergent_partitions":0}`, version, strings.Join(members, ","))
}

const growingPlan = `{"ring":7,"partitions":4,"moves":3,"minimum_moves":3,"bytes":1288490188,"objects":120000,
 "nodes":[{"name":"n1","id":"a1","state":"stays","zone":"a","weight":1,"partitions_before":4,"partitions_after":3,"receives_bytes":0,"sends_bytes":429496729,"bytes_before":1717986918,"bytes_after":1288490188},
  {"name":"n2","id":"a2","state":"stays","zone":"b","weight":1,"partitions_before":4,"partitions_after":3,"receives_bytes":0,"sends_bytes":429496729,"bytes_before":1717986918,"bytes_after":1288490188},
  {"name":"n3","id":"a3","state":"stays","zone":"c","weight":1,"partitions_before":4,"partitions_after":3,"receives_bytes":0,"sends_bytes":429496730,"bytes_before":1717986918,"bytes_after":1288490188},
  {"name":"n4","id":"a4","state":"joins","zone":"a","weight":1,"partitions_before":0,"partitions_after":3,"receives_bytes":1288490188,"sends_bytes":0,"bytes_before":0,"bytes_after":1288490188}],
 "zones":[{"zone":"a","nodes_before":1,"nodes_after":2,"partitions_before":4,"partitions_after":6},{"zone":"b","nodes_before":1,"nodes_after":1,"partitions_before":4,"partitions_after":3},
  {"zone":"c","nodes_before":1,"nodes_after":1,"partitions_before":4,"partitions_after":3}],
 "balance":{"before":1,"after":1.0},"redundancy":"every partition keeps its 3 copies all the time.","risk":["none beyond that of any node's failure"],"refused":[],"unknown":["n9"]}`

// Rings of the story in which n4 joins three others.
const (
	ringBefore = `{"ring":7,"hash":"0a","n":3,"phase":"stable","min_version":5,"change":null,` +
		`"partitions":[{"id":0,"owners":["n1","n2","n3"]},{"id":1,"owners":["n2","n3","n1"]}]}`
	ringFilling = `{"ring":8,"hash":"0b","n":3,"phase":"transferring","min_version":5,"change":{"ring":8,"phase":"transferring","since_s":12.4,"adds":["n4"],"removes":[],"lost":[],"bytes_done":579820584,"bytes_total":1288490188,
 "bytes_per_s":31457280,"remaining_s":22.5,"limit_bytes_per_s":0,"waits_for":["n4: receiving new partitions"],"nodes":[
 {"name":"n1","id":"a1","state":"member","health":"alive","ring":8,"acked":5,"synced":8,"retired":7,"replica_groups_left":0,"replica_groups":2,"received_bytes":0,"bytes_per_s":0,"cleanup_replica_groups":0,"error":""},
 {"name":"n4","id":"a4","state":"joining","health":"alive","ring":8,"acked":0,"synced":0,"retired":0,"replica_groups_left":2,"replica_groups":3,"received_bytes":579820584,"expected_bytes":1288490188,"bytes_per_s":31457280,"cleanup_replica_groups":0,"error":"n2 does not answer"}]},
 "partitions":[{"id":0,"owners":["n1","n2","n3"],"pending":["n1","n4","n3"]},{"id":1,"owners":["n2","n3","n1"]}]}`
	ringJoint = `{"ring":9,"hash":"0c","n":3,"phase":"joint","min_version":5,"change":{"ring":9,"phase":"joint","since_s":1.1,"adds":["n4"],"removes":[],"lost":[],"bytes_done":1288490188,"bytes_total":1288490188,
 "bytes_per_s":0,"remaining_s":null,"limit_bytes_per_s":0,"waits_for":["n2 has not acknowledged ring 9"],"nodes":[
 {"name":"n4","id":"a4","state":"joining","health":"alive","ring":9,"acked":9,"synced":8,"retired":0,"replica_groups_left":0,"replica_groups":3,"received_bytes":1288490188,"bytes_per_s":0,"cleanup_replica_groups":0,"error":""}]},
 "partitions":[{"id":0,"owners":["n1","n2","n3"],"pending":["n1","n4","n3"]},{"id":1,"owners":["n2","n3","n1"]}]}`
	ringAfter = `{"ring":10,"hash":"0d","n":3,"phase":"stable","min_version":9,"change":{"ring":10,"phase":"stable","since_s":0.2,"adds":[],"removes":[],"lost":[],"bytes_done":0,"bytes_total":0,
 "bytes_per_s":0,"remaining_s":null,"limit_bytes_per_s":0,"waits_for":["n2 still holds 2 partitions that it does not own, and clears them away"],"nodes":[{"name":"n2","id":"a2","state":"member","health":"alive","ring":10,"acked":9,"synced":9,"retired":7,"replica_groups_left":0,"replica_groups":0,"received_bytes":0,"bytes_per_s":0,"cleanup_replica_groups":2,"error":""}]},
 "partitions":[{"id":0,"owners":["n1","n4","n3"]},{"id":1,"owners":["n2","n3","n1"]}]}`
	ringCancelled = `{"ring":9,"hash":"0e","n":3,"phase":"stable","min_version":5,"change":null,` +
		`"partitions":[{"id":0,"owners":["n1","n2","n3"]},{"id":1,"owners":["n2","n3","n1"]}]}`
)

// growing is the story in which n4 joins three others.
func growing() *ringStory {
	const three = "n1:member n2:member n3:member "
	return &ringStory{
		steps: []ringStep{
			{ring: ringBefore, members: three + "n4:none"},
			{ring: ringFilling, members: three + "n4:joining"},
			{ring: ringFilling, members: three + "n4:joining"},
			{ring: ringFilling, members: three + "n4:joining"},
			{ring: ringFilling, members: three + "n4:joining"},
			{ring: ringFilling, members: three + "n4:joining"},
			{ring: ringJoint, members: three + "n4:joining"},
			{ring: ringAfter, members: three + "n4:member"},
		},
		safe: []string{
			`200 {"node":"n1","safe":true,"reasons":[]}`,
			`409 {"code":"conflict","detail":"n3 cannot be stopped now","reasons":["n2 is not alive","n1 stores 3 hints for n3"]}`,
		},
		node: `{"name":"n1","id":"a1","ready":true,"hints":[],"repair":{},"disk":{},"tombstones":{}}`,
	}
}
