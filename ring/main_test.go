package ring

import (
	"flag"
	"os"
	"testing"

	"github.com/rondodb/rondo/internal/test/race"
)

func TestMain(m *testing.M) {
	if race.Enabled { // nothing here is concurrent; the plain run plays all
		if err := flag.Set("rapid.checks", "10"); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}
