package pacing

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestMutexHasOneOwnerAtATimeInVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu Mutex
		var group sync.WaitGroup
		began := time.Now()
		for range 100 {
			group.Go(func() {
				mu.Lock()
				defer mu.Unlock()
				time.Sleep(time.Second)
			})
		}
		group.Wait()
		assert.Equal(t, 100*time.Second, time.Since(began))
	})
}
