package golden

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

// An archive that is recorded again no longer shows that the data of an earlier build opens.
func TestArchivesNeverChange(t *testing.T) {
	var sums []string
	for _, name := range []string{"cluster.zip", "backups.zip"} {
		for _, dir := range DirectoriesWith(t, name) {
			sum := sha256.Sum256(ReadFile(t, filepath.Join(dir, name)))
			sums = append(sums, fmt.Sprintf("%x  %s/%s", sum, filepath.Base(dir), name))
		}
	}
	recorded := strings.TrimSpace(string(ReadFile(t, filepath.Join(testdata(t), "SHA256SUMS"))))
	assert.ElementsMatch(t, strings.Split(recorded, "\n"), sums)
}
