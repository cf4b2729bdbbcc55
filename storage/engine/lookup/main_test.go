package lookup

import (
	"os"
	"testing"

	"github.com/rondodb/rondo/internal/test/effort"
)

func TestMain(m *testing.M) {
	effort.RapidChecks(20, 100)
	os.Exit(m.Run())
}
