package paxos

import (
	"context"
	"fmt"
	"sync"
	"testing"
)

// direct is peers that are asked without a network.
type direct map[string]*Agent

func (d direct) Call(ctx context.Context, to string, payload []byte) ([]byte, error) {
	return d[to].Handle(ctx, "a", payload)
}

// memory is a store without a disk.
type memory struct{ records sync.Map }

func (m *memory) GetMeta(string) ([]byte, error) { return nil, nil }

func (m *memory) PutMeta(name string, value []byte) error {
	m.records.Store(name, value)
	return nil
}

// BenchmarkDecision is one decision without network and disk.
func BenchmarkDecision(b *testing.B) {
	for _, n := range []int{1, 3, 7} {
		for _, size := range []int{100, 100_000} {
			b.Run(fmt.Sprintf("%d-voters-%d-bytes", n, size), func(b *testing.B) {
				peers := direct{}
				var voters []string
				for i := range n {
					id := string(rune('a' + i))
					agent, err := New(Config{
						Self: id, Peers: peers, Store: &memory{},
						Admit: func(string, uint64, string,
							[]byte,
						) Admission {
							return Admission{}
						},
					})
					if err != nil {
						b.Fatal(err)
					}
					peers[id], voters = agent, append(voters, id)
				}
				value := make([]byte, size)
				b.ReportAllocs()
				for instance := uint64(1); b.Loop(); instance++ {
					if _, err := peers["a"].Propose(b.Context(), "r", instance, voters, nil, value); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
