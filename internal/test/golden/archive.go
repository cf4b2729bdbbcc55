package golden

import (
	"archive/zip"
	"bytes"
	"os"
	"testing"
)

// Archive writes the contents of dir to a new zip file.
func Archive(t testing.TB, file, dir string) {
	t.Helper()
	var content bytes.Buffer
	archive := zip.NewWriter(&content)
	if err := archive.AddFS(os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	WriteFile(t, file, content.Bytes())
}

// Extract returns a temporary directory with the contents of a zip file.
func Extract(t testing.TB, file string) string {
	t.Helper()
	content := ReadFile(t, file)
	archive, err := zip.NewReader(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		t.Fatalf("open %s: %v", file, err)
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, archive); err != nil {
		t.Fatalf("extract %s: %v", file, err)
	}
	return dir
}
