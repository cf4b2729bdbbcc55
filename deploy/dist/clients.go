package main

import (
	"archive/zip"
	"bytes"
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
)

// buildClients writes only the client packages, which must have the given version, to outDir.
func buildClients(sourceDir, outDir, version string) error {
	b, err := newBuilder(sourceDir, outDir)
	if err != nil {
		return err
	}
	defer b.close()
	b.version = version
	if err := os.MkdirAll(outDir, 0o755); err != nil {
		return err
	}
	return b.writeClients()
}

func (b *builder) writeClients() error {
	if err := b.writeWheel(); err != nil {
		return fmt.Errorf("build the Python client, which needs the modules build, setuptools and wheel in $PYTHON: %w", err)
	}
	if err := b.writeNPMTarball(); err != nil {
		return fmt.Errorf("build the TypeScript client, which needs tsc or $TSC: %w", err)
	}
	return nil
}

// writeWheel builds the Python client with setuptools.
func (b *builder) writeWheel() error {
	dir, err := b.stageClient("python", "pyproject.toml", "rondodb")
	if err != nil {
		return err
	}
	if err := b.checkVersion(filepath.Join(dir, "rondodb", "_version.py"), `VERSION = %q`); err != nil {
		return err
	}
	python := cmp.Or(os.Getenv("PYTHON"), "/usr/bin/python3")
	if err := runTool(dir, python, "-m", "build", "--wheel", "--no-isolation", "--skip-dependency-check"); err != nil {
		return err
	}
	// The name has Python's spelling of the version, such as 1.0.0rc1 for 1.0.0-rc.1.
	wheels, err := fs.Glob(os.DirFS(dir), "dist/*.whl")
	if err != nil || len(wheels) != 1 {
		return fmt.Errorf("got the wheels %q, want one", wheels)
	}
	wheel, err := b.normalizeZip(filepath.Join(dir, wheels[0]))
	if err != nil {
		return err
	}
	b.wheelName = path.Base(wheels[0])
	return b.writeArtifact(b.wheelName, 0o644, wheel)
}

// normalizeZip returns a copy of a zip file that depends on neither the time nor the umask.
func (b *builder) normalizeZip(name string) ([]byte, error) {
	archive, err := zip.OpenReader(name)
	if err != nil {
		return nil, err
	}
	defer archive.Close()
	var files []archiveEntry
	for _, file := range archive.File {
		data, err := fs.ReadFile(archive, file.Name)
		if err != nil {
			return nil, err
		}
		files = append(files, archiveEntry{file.Name, 0o644, data})
	}
	return zipArchive(b.modTime, files)
}

// writeNPMTarball compiles the TypeScript client, and packs it as "npm pack" does.
func (b *builder) writeNPMTarball() error {
	dir, err := b.stageClient("typescript", "package.json", "tsconfig.json", "src")
	if err != nil {
		return err
	}
	if err := b.checkVersion(filepath.Join(dir, "package.json"), `"version": %q`); err != nil {
		return err
	}
	if err := b.checkVersion(filepath.Join(dir, "src", "version.ts"), `VERSION = %q`); err != nil {
		return err
	}
	if err := runTool(dir, cmp.Or(os.Getenv("TSC"), "tsc"), "-p", "."); err != nil {
		return err
	}
	files, err := readTrees(dir, "package.json", "README.md", "LICENSE", "dist")
	if err != nil {
		return err
	}
	tarball, err := tarGzArchive(b.modTime, inDirectory("package", files))
	if err != nil {
		return err
	}
	return b.writeArtifact("rondodb-"+b.version+".tgz", 0o644, tarball)
}

// stageClient copies a client's sources, its README and the license to a temporary directory, which it
// returns. The tools then leave nothing in the source tree, and find no output of earlier builds.
func (b *builder) stageClient(language string, sources ...string) (string, error) {
	files, err := readTrees(filepath.Join(b.sourceDir, "client", language), append(sources, "LICENSE", "README.md")...)
	if err != nil {
		return "", err
	}
	readme := &files[len(files)-1]
	readme.data = bytes.ReplaceAll(readme.data, []byte("/tree/HEAD/"), []byte("/tree/v"+b.version+"/"))
	dir := filepath.Join(b.tempDir, language)
	for _, file := range files {
		name := filepath.Join(dir, file.name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			return "", err
		}
		if err := os.WriteFile(name, b.destination.replaceUpstream(file.data), file.mode); err != nil {
			return "", err
		}
	}
	return dir, nil
}

// readTrees returns all files under the roots, named relative to dir.
func readTrees(dir string, roots ...string) ([]archiveEntry, error) {
	var files []archiveEntry
	for _, root := range roots {
		found, err := readTree(os.DirFS(dir), root, func(string) bool { return true })
		if err != nil {
			return nil, err
		}
		files = append(files, found...)
	}
	return files, nil
}

// checkVersion returns an error unless a manifest states the release's version in the given format.
func (b *builder) checkVersion(manifest, format string) error {
	text, err := os.ReadFile(manifest)
	if err != nil {
		return err
	}
	if want := fmt.Appendf(nil, format, b.version); !bytes.Contains(text, want) {
		return fmt.Errorf("%s is for another release: set %s", filepath.Base(manifest), want)
	}
	return nil
}

func runTool(dir, program string, args ...string) error {
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, output)
	}
	return nil
}
