package lookup

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/effort"
)

func TestMain(m *testing.M) {
	effort.RapidChecks(25, 100)
	m.Run()
}
