// Package lineage distinguishes a cluster from its clones, so that they do not write to the same
// backup location. It maintains the cluster's api.Lineage, a sequence of marks that shows where two
// copies have diverged, like a timeline history in PostgreSQL.
//
// The members agree on each mark. A mark names the process that issued it, and a process belongs to only
// one cluster, so a clone never has a mark that its original issued after the copy was made.
package lineage

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// maxMarks limits the size of the lineage in the layout, to about 10 kB.
const maxMarks = 256

var instanceMethod = rpc.Method[struct{}, instance]{ID: rpc.LineageInstance, Timeout: 2 * time.Second}

// instance distinguishes a running node from its copies.
type instance struct {
	CopyID  uint64 `json:"copy_id,omitempty"` // see Config
	Process string `json:"process"`           // random
}

// Config configures a Service. All fields are required.
type Config struct {
	Self ring.NodeID
	// CopyID changes whenever this node starts from a copy of its data directory.
	CopyID uint64
	RPC    *rpc.Mux
	Nodes  func() []rpc.Node // all nodes of the cluster
	Layout func() *ring.Layout
	// ChangePart changes the layout by consensus; see topology.Manager.
	ChangePart func(ctx context.Context, part ring.Part, change func(current []byte) (next []byte, err error)) error
}

// Service reads and extends the lineage. It is safe for concurrent use. Its methods need a layout.
type Service struct {
	config Config
	self   instance
}

// New returns a service, and registers its handler.
func New(config Config) *Service {
	self := instance{CopyID: config.CopyID, Process: rand.Text()[:12]}
	instanceMethod.Handle(config.RPC, func(context.Context, ring.NodeID, struct{}) (instance, error) {
		return self, nil
	})
	return &Service{config: config, self: self}
}

// Current returns the lineage as this node knows it, without contacting other nodes.
func (s *Service) Current() (*api.Lineage, error) {
	current, err := decodeState(s.config.Layout().Part(ring.Lineage))
	if err != nil {
		return nil, err
	}
	reported := map[ring.NodeID]instance{s.config.Self: s.self}
	current.detectCopy(reported)
	return s.describe(current, reported), nil
}

// Advance issues a new mark, and returns the lineage that ends with it. It needs a majority of the members.
func (s *Service) Advance(ctx context.Context) (*api.Lineage, error) {
	nodes := s.config.Nodes()
	reported := map[ring.NodeID]instance{}
	for _, result := range instanceMethod.Survey(ctx, s.config.RPC, nodes, struct{}{}) {
		if result.Err == nil { // a node that does not respond is no evidence either way
			reported[result.Node.ID] = result.Response
		}
	}

	var next *state
	err := s.config.ChangePart(ctx, ring.Lineage, func(current []byte) (_ []byte, err error) {
		next, err = decodeState(current)
		if err != nil {
			return nil, err
		}
		next.detectCopy(reported)
		next.recordInstances(nodes, reported)
		next.addMark(s.self.Process)
		return json.Marshal(next)
	})
	if err != nil {
		return nil, err
	}
	return s.describe(next, reported), nil
}

func (s *Service) describe(current *state, reported map[ring.NodeID]instance) *api.Lineage {
	layout := s.config.Layout()
	return &api.Lineage{
		Cluster:     layout.ClusterIDHash(),
		Epoch:       uint64(layout.Epoch()),
		Marks:       current.Marks,
		Forgotten:   current.Forgotten,
		CopiedAfter: current.CopiedAfter,
		Processes:   processesOf(current.Instances),
		Running:     processesOf(reported),
	}
}

func processesOf(instances map[ring.NodeID]instance) (processes []string) {
	for _, node := range instances {
		processes = append(processes, node.Process)
	}
	slices.Sort(processes)
	return processes
}

// state is the content of ring.Lineage. api.Lineage documents the first three fields.
type state struct {
	Marks       []api.LineageMark `json:"marks"`
	Forgotten   int64             `json:"forgotten,omitempty"`
	CopiedAfter int64             `json:"copied_after,omitempty"`

	Instances map[ring.NodeID]instance `json:"instances"` // as the nodes last reported them
}

func decodeState(encoded []byte) (*state, error) {
	s := &state{}
	if len(encoded) == 0 {
		return s, nil
	}
	if err := json.Unmarshal(encoded, s); err != nil {
		return nil, fmt.Errorf("decode the cluster's lineage: %w", err)
	}
	return s, nil
}

func (s *state) lastNumber() int64 {
	return max((&api.Lineage{Marks: s.Marks}).Newest().Number, s.CopiedAfter)
}

// detectCopy sets CopiedAfter if some of the nodes have been copied since the last mark, and none still
// has its original data directory. Moving one node to another disk therefore does not count.
//
// Before the first mark, any copy counts, because earlier versions of Rondo made backups without marks.
func (s *state) detectCopy(reported map[ring.NodeID]instance) {
	hasCopy := false
	for node, latest := range reported {
		recorded, isKnown := s.Instances[node]
		isKnown = isKnown || len(s.Marks) == 0
		if isKnown && recorded.CopyID == latest.CopyID {
			return
		}
		hasCopy = hasCopy || isKnown
	}
	if hasCopy {
		s.CopiedAfter = max(s.lastNumber(), 1) // 0 would mean that there was no copy
	}
}

// recordInstances saves what the nodes have reported, and forgets the nodes that have left.
func (s *state) recordInstances(nodes []rpc.Node, reported map[ring.NodeID]instance) {
	next := map[ring.NodeID]instance{}
	for _, node := range nodes {
		latest, isKnown := reported[node.ID]
		if !isKnown {
			latest, isKnown = s.Instances[node.ID]
		}
		if isKnown {
			next[node.ID] = latest
		}
	}
	s.Instances = next
}

func (s *state) addMark(process string) {
	mark := api.LineageMark{Process: process, Number: s.lastNumber() + 1}
	s.Marks = slices.DeleteFunc(s.Marks, func(old api.LineageMark) bool { return old.Process == process })
	s.Marks = append(s.Marks, mark)
	if len(s.Marks) > maxMarks {
		s.Forgotten = s.Marks[0].Number
		s.Marks = s.Marks[1:]
	}
}
