package main

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"
)

// loadManPages sets b.manPages to the compressed manual pages of all commands.
func (b *builder) loadManPages() error {
	dir := filepath.Join(b.tempDir, "man")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	_, err := b.runGo(runtime.GOOS, runtime.GOARCH, "run", "-trimpath", "./cmd/rondo/cli/man",
		"-version", b.version, "-date", b.modTime.Format(time.DateOnly), dir)
	if err != nil {
		return err
	}

	pages, err := os.ReadDir(dir) // sorted by name
	if err != nil {
		return err
	}
	for _, page := range pages {
		text, err := os.ReadFile(filepath.Join(dir, page.Name()))
		if err != nil {
			return err
		}
		compressed, err := gzipBytes(text)
		if err != nil {
			return err
		}
		b.manPages = append(b.manPages, archiveEntry{"man/man1/" + page.Name() + ".gz", 0o644, compressed})
	}
	return nil
}

// writeSBOM writes the software bill of materials of a platform's binary. The generator is in the
// tools module, so that its libraries are not dependencies of Rondo.
func (b *builder) writeSBOM(goos, goarch, binary string) error {
	sourceDir, err := filepath.Abs(b.sourceDir)
	if err != nil {
		return err
	}
	sbom, err := b.runGo(runtime.GOOS, runtime.GOARCH, "run", "-C", "internal/tools", "-trimpath", "./sbom",
		"-source", sourceDir, "-version", b.version, "-time", b.modTime.Format(time.RFC3339), binary)
	if err != nil {
		return err
	}
	return b.writeArtifact(fmt.Sprintf("rondo_%s_%s_%s.cdx.json", b.version, goos, goarch), 0o644, sbom)
}
