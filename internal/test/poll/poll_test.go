package poll

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestWaitReturnsAtTheFirstSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		calls := 0
		err := Wait(time.Minute, time.Second, func() error {
			calls++
			return Equal(3, calls)
		})
		assert.NoError(t, err)
		assert.Equal(t, 2*time.Second, time.Since(began))
	})
}

type fatalRecorder struct {
	testing.TB
	message string
}

func (r *fatalRecorder) Fatalf(format string, args ...any) { r.message = fmt.Sprintf(format, args...) }

func TestUntilReportsTheLastObservation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recorder := &fatalRecorder{TB: t}
		calls := 0
		Until(recorder, "ten calls", 2*time.Second, time.Second, func() error {
			calls++
			return Equal(10, calls)
		})
		assert.Equal(t, "waiting for ten calls: gave up after 3s: got 4, want 10", recorder.message)
	})
}

func TestWaitContextInterruptsABlockedCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		err := WaitContext(t.Context(), time.Minute, time.Second, func(ctx context.Context) error {
			calls++
			if calls == 1 {
				return errors.New("n2 is down")
			}
			<-ctx.Done()
			return ctx.Err()
		})
		assert.EqualError(t, err, "gave up after 1m0s: n2 is down")
	})
}
