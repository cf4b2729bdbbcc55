package quorum

import (
	"testing"
	"testing/synctest"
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
		if idle > 1 {
			t.Errorf("%d goroutines are left for one task at a time", idle)
		}
	})
}
