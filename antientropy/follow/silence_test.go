package follow

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rondodb/rondo/client"
)

// A source that takes the connection and says nothing more is given up, with words that people
// understand.
func TestSilentSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, err := client.New(client.Config{
			Dial: func(context.Context, string, string) (net.Conn, error) {
				here, there := net.Pipe()
				go func() { _, _ = io.Copy(io.Discard, there) }()
				return here, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer source.Close()
		j := &job{Follower: New(Config{Membership: agreedOn{}}), link: &link{}, stream: source}
		j.link.Name = "eu"
		began := time.Now()
		err = j.listen(t.Context())
		if took := time.Since(began); err == nil || took > 2*silence ||
			!strings.Contains(err.Error(), "eu has said nothing for 5s") {
			t.Errorf("got %v after %v", err, took)
		}
	})
}
