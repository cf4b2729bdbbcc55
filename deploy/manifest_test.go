package deploy_test

import (
	"regexp"
	"strings"
	"testing"
)

// Applying the manifests again must do what the operator expects.
func TestManifestsCanBeAppliedAgain(t *testing.T) {
	// The next apply would undo such a command, and remove several pods at once.
	if command := regexp.MustCompile(`kubectl scale .*--replicas`).FindString(read(t, "../docs/operations.md")); command != "" {
		t.Errorf("docs/operations.md scales past the manifest: %s", command)
	}
	image := regexp.MustCompile(`image: (\S+)`)
	nodes := image.FindStringSubmatch(read(t, "kubernetes.yaml"))[1]
	backup := image.FindStringSubmatch(read(t, "kubernetes-backup.yaml"))[1]
	if nodes != backup || strings.HasSuffix(nodes, ":latest") {
		t.Errorf("the images are %s and %s, want the same version", nodes, backup)
	}
}

// Operators edit rondo.env. When a release changes it too, dpkg asks which one to keep, in spite of
// -y, and fails if there is nobody to answer.
func TestUpgradeKeepsEditedSettings(t *testing.T) {
	for line := range strings.Lines(read(t, "../docs/operations.md")) {
		if strings.HasPrefix(line, "install()") && !strings.Contains(line, "--force-confold") {
			t.Errorf("the upgrade may stop at a question: %s", line)
		}
	}
}
