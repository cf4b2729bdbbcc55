package gossip

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// DeadFor counts from a node's death, and after a start of this process from there.
func TestDeadForIsCounted(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		deadFor := func(h *host, n int) time.Duration {
			node, _ := h.Node(testID(n))
			return node.DeadFor
		}
		time.Sleep(5 * time.Second)
		for n := range 3 {
			assert.Zero(t, deadFor(hosts[0], n+1), "n%d is alive", n+1)
		}
		hosts[2].kill()
		c.within(20*time.Second, "death", func() string {
			return map[bool]string{true: "alive"}[deadFor(hosts[0], 3) == 0]
		})
		time.Sleep(time.Second)
		before := deadFor(hosts[0], 3)
		time.Sleep(time.Hour)
		assert.Equal(t, before+time.Hour, deadFor(hosts[0], 3))

		hosts[0].kill()
		hosts[1].kill()
		delete(hosts[0].disk.records, metaPeers) // it knows of the others by the layout alone
		time.Sleep(time.Hour)
		hosts[0].start()
		hosts[1].start()
		time.Sleep(time.Minute)
		for _, h := range hosts[:2] {
			assert.Equal(t, time.Minute, deadFor(h, 3), "%s, a minute after its start", h.conf.Name)
			assert.Zero(t, deadFor(h, 1), h.conf.Name)
			assert.Zero(t, deadFor(h, 2), h.conf.Name)
		}
		hosts[2].start()
		c.within(20*time.Second, "return", func() string { return allSee(hosts...) })
		assert.Zero(t, deadFor(hosts[0], 3), "after its return")
	})
}
