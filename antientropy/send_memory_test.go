package antientropy

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/ring"
)

func TestLargeObjectsAreSentWithinTheirMemory(t *testing.T) {
	const size, transfer = maxMessageBytes, 10 * time.Second
	for name, test := range map[string]struct {
		memory    int64
		transfers time.Duration // in a row
	}{
		"room for both": {8 * size, 1},
		"room for one":  {4 * size, 2},
		"room for none": {size, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := newNodes(t, 16, 3, func(c *Config) { c.SendMemory = test.memory })
				sender := nodes[0]
				sender.write(testKey(0), strings.Repeat("x", size))
				sender.network.fault = func(_, _ ring.NodeID, request []byte) (delay time.Duration, twice bool, err error) {
					return transfer * time.Duration(len(request)/size), false, nil
				}

				began := time.Now()
				var exchanges errgroup.Group
				for _, recipient := range nodes[1:] {
					exchanges.Go(func() error {
						_, err := sender.exchangeWithPeer(t.Context(), recipient.id, roleOwner, nil, nil)
						return err
					})
				}
				require.NoError(t, exchanges.Wait())
				assert.Equal(t, test.transfers, time.Since(began)/transfer)
				sameEverywhere(t, nodes...)
			})
		})
	}
}
