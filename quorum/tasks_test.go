package quorum

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
)

func TestTaskGroupShrinksAfterABurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const burst = 20
		g := newTaskGroup()
		defer g.close()
		release := make(chan struct{})
		for range burst {
			g.run(func() { <-release })
		}
		close(release)
		for range burst * tasksPerWorker {
			synctest.Wait()
			g.run(func() {})
		}

		synctest.Wait()
		idle := 0
		for isIdle := true; isIdle; {
			select {
			case g.work <- nil: // ends one idle goroutine
				idle++
			default:
				isIdle = false
			}
		}
		assert.LessOrEqual(t, idle, 1, "goroutines left for one task at a time")
	})
}
