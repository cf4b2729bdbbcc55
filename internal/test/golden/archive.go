package golden

import (
	"archive/zip"
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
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
	dir := t.TempDir()
	if err := os.CopyFS(dir, openArchive(t, file)); err != nil {
		t.Fatalf("extract %s: %v", file, err)
	}
	return dir
}

func openArchive(t testing.TB, file string) fs.FS {
	t.Helper()
	content := ReadFile(t, file)
	archive, err := zip.NewReader(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		t.Fatalf("open %s: %v", file, err)
	}
	return archive
}

var formatField = regexp.MustCompile(`"format": ?(\d+)`)

// CheckEveryFormat fails the test unless each format from 1 to newest is in an archive with this name. pattern
// matches the JSON files in the archive that state the format.
func CheckEveryFormat(t testing.TB, archiveName, pattern string, newest int) {
	t.Helper()
	recorded := map[string]bool{}
	for _, dir := range DirectoriesWith(t, archiveName) {
		archive := openArchive(t, filepath.Join(dir, archiveName))
		files, err := fs.Glob(archive, pattern)
		if err != nil || len(files) == 0 {
			t.Fatalf("%s in %s has no %s: %v", archiveName, dir, pattern, err)
		}
		content, err := fs.ReadFile(archive, files[0])
		match := formatField.FindSubmatch(content)
		if match == nil {
			t.Fatalf("%s in %s states no format: %v", files[0], dir, err)
		}
		recorded[string(match[1])] = true
	}
	for format := 1; format <= newest; format++ {
		if !recorded[strconv.Itoa(format)] {
			t.Errorf("no %s has format %d: run make golden for a new format, or restore the files of an old one", archiveName, format)
		}
	}
}
