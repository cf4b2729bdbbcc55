package node

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/race"
)

// enableSecret gives a cluster secret to nodes started from now on. They share one secret file.
func (s *simulation) enableSecret() error {
	s.secretFile = filepath.Join(s.dir, "secret")
	return s.writeSecret(s.secretLine)
}

// writeSecret rewrites the secret file. Each node reloads it independently.
func (s *simulation) writeSecret(lines ...int) error {
	var text []byte
	for _, n := range lines {
		text = fmt.Appendf(text, "%064x\n", n+1)
	}
	return os.WriteFile(s.secretFile, text, 0o600)
}

// rotateTime is enough for every node to notice a change of the file.
const rotateTime = 5 * time.Second

// rotate replaces the secret in three steps: add the new line, make it the active one, and remove
// the old line.
func (s *simulation) rotate() error {
	if s.secretFile == "" || s.rotating {
		return nil
	}
	s.rotating = true
	old, next := s.secretLine, s.secretLine+1
	s.countEvent("changes of the cluster secret")
	s.after(rotateTime, func() error {
		s.after(rotateTime, func() error {
			s.secretLine, s.rotating = next, false
			return s.writeSecret(next)
		})
		return s.writeSecret(next, old)
	})
	return s.writeSecret(old, next)
}

// During a secret rotation no request fails, and no node is marked as dead.
func TestSecretIsReplacedUnderLoad(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	simulated(t, func(t *testing.T, s *simulation) {
		mustRun(t, s, "secret")
		require.NoError(t, s.start(3, 0))
		err := s.startLoad(verify.Config{
			Run: "secret", Clients: 8, Keys: 40, Pace: 100 * time.Millisecond, ConvergenceTimeout: time.Minute,
		})
		require.NoError(t, err)
		time.Sleep(5 * time.Second)
		began := s.hosts[0].running().secret.AdminPassword()
		for range 2 {
			mustRun(t, s, "rotate")
			for range 150 {
				time.Sleep(100 * time.Millisecond)
				if fault := s.whyNotConverged(); fault != "" {
					t.Error(fault)
				}
			}
		}
		if s.hosts[0].running().secret.IsAdminPassword(began) {
			t.Error("the first secret is still accepted")
		}
		all := 0
		for _, o := range s.load.History() {
			all++
			if o.Return != 0 && !o.WasServed() {
				t.Errorf("operation: got %v, want it served", o)
			}
		}
		assert.GreaterOrEqual(t, all, 1000)
		result, err := s.finish()
		require.NoError(t, err)
		if v := result.Verdict(); v != "PASS" {
			t.Errorf("verdict: got %v, want PASS", v)
		}
	})
}
