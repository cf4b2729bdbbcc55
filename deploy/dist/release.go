package main

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"time"
)

// builder builds the release of one source tree. It is not safe for concurrent use.
type builder struct {
	sourceDir   string           // root of the source tree
	outDir      string           // receives the artifacts
	tempDir     string           // holds the compiled binaries; removed by close
	modTime     time.Time        // modification time of every archived file
	destination destination      // whose addresses the artifacts contain
	version     string           // such as 0.1.0; set by loadVersionAndCompletions
	fullVersion string           // version, with the commit if there is one; set by loadVersionAndCompletions
	revision    string           // the whole hash of that commit; set by loadVersionAndCompletions
	manPages    []archiveEntry   // set by loadManPages
	completions []archiveEntry   // shell completion scripts; set by loadVersionAndCompletions
	wheelName   string           // file name of the Python client; set by writeWheel
	images      []containerImage // extended by buildTarget
	checksums   bytes.Buffer     // contents of SHA256SUMS, extended by writeArtifact
}

// newBuilder returns a builder with a new temporary directory. The caller must close it.
func newBuilder(sourceDir, outDir string) (*builder, error) {
	modTime, err := archiveTimestamp(sourceDir)
	if err != nil {
		return nil, err
	}
	tempDir, err := os.MkdirTemp("", "rondo-dist-")
	if err != nil {
		return nil, err
	}
	return &builder{sourceDir: sourceDir, outDir: outDir, tempDir: tempDir, modTime: modTime, destination: upstream}, nil
}

// close removes the temporary directory.
func (b *builder) close() {
	_ = os.RemoveAll(b.tempDir) // a leftover temporary directory does not affect the release
}

// buildLocalImage writes the container image for this machine's architecture to outFile, in the
// format that "docker load" reads.
func buildLocalImage(sourceDir, outFile, tag string) error {
	b, err := newBuilder(sourceDir, "")
	if err != nil {
		return err
	}
	defer b.close()

	binary := filepath.Join(b.tempDir, "rondo")
	if err := b.compile("linux", runtime.GOARCH, binary); err != nil {
		return err
	}
	files, err := b.binaryWithLicenses("linux", runtime.GOARCH, binary)
	if err != nil {
		return err
	}
	image, err := b.buildContainerImage(runtime.GOARCH, files, nil)
	if err != nil {
		return err
	}
	archive, err := b.dockerArchive(image, tag)
	if err != nil {
		return err
	}

	if err := os.MkdirAll(filepath.Dir(outFile), 0o755); err != nil {
		return err
	}
	return os.WriteFile(outFile, archive, 0o644)
}

var (
	maintainerField = regexp.MustCompile(`(?m)^Maintainer: .+ <(.+@.+)>$`)
	// reservedDomain matches an address in a domain that cannot receive mail (RFC 2606).
	reservedDomain = regexp.MustCompile(`(?i)[@.](invalid|test|localhost|example(\.(com|net|org))?)$`)
)

// buildTaggedRelease is buildRelease for a release that will be published. Unlike a rehearsal, it
// must have addresses that work for its users.
func buildTaggedRelease(sourceDir, outDir string, targets []string, gitTag string, to destination) error {
	repository, err := findInFile(sourceDir, "go.mod", moduleDirective)
	if err != nil {
		return err
	}
	if repository != to.repository {
		return fmt.Errorf(`the module path is github.com/%s, so "go install" would fail for a release of %s: run "make rename REPOSITORY=%[2]s", and commit the result`, repository, to.repository)
	}
	maintainer, err := findInFile(sourceDir, "deploy/debian/control", maintainerField)
	if err != nil {
		return err
	}
	if reservedDomain.MatchString(maintainer) {
		return fmt.Errorf("%s in deploy/debian/control is a placeholder: replace it with the maintainer's address", maintainer)
	}
	return buildRelease(sourceDir, outDir, targets, gitTag, to)
}

// buildRelease writes the artifacts for all targets, given as "OS/ARCH", to outDir. It fails if
// outDir already exists, or if gitTag is set and does not describe the source.
func buildRelease(sourceDir, outDir string, targets []string, gitTag string, to destination) error {
	if err := to.validate(); err != nil {
		return err
	}
	_, err := os.Stat(outDir)
	if err == nil {
		return fmt.Errorf("%s already exists: remove it first", outDir)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	b, err := newBuilder(sourceDir, outDir)
	if err != nil {
		return err
	}
	defer b.close()
	b.destination = to

	// The version and the completions come from a binary that can run on this machine.
	hostBinary := filepath.Join(b.tempDir, binaryName(runtime.GOOS))
	if err := b.compile(runtime.GOOS, runtime.GOARCH, hostBinary); err != nil {
		return err
	}
	if err := b.loadVersionAndCompletions(hostBinary); err != nil {
		return err
	}
	changelog, err := os.ReadFile(filepath.Join(sourceDir, "CHANGELOG.md"))
	if err != nil {
		return err
	}
	if gitTag != "" {
		if err := checkGitTag(gitTag, b.fullVersion); err != nil {
			return err
		}
		if err := checkReleased(os.DirFS(b.sourceDir)); err != nil {
			return err
		}
	}
	notes, err := releaseNotes(string(changelog), b.version, to)
	if err != nil {
		return err
	}
	if err := b.loadManPages(); err != nil {
		return fmt.Errorf("generate the manual pages: %w", err)
	}

	if err := os.MkdirAll(outDir, 0o755); err != nil {
		return err
	}
	if err := b.writeClients(); err != nil { // first, so that a missing tool is reported early
		return err
	}
	for _, target := range targets {
		if err := b.buildTarget(target, hostBinary); err != nil {
			return fmt.Errorf("%s: %w", target, err)
		}
	}

	chart, err := b.packageChart()
	if err != nil {
		return fmt.Errorf("package the Helm chart: %w", err)
	}
	if err := b.writeArtifact("rondo-"+b.version+".tgz", 0o644, chart.archive); err != nil {
		return err
	}
	if err := b.writeOCIArchive(b.images, chart); err != nil {
		return fmt.Errorf("archive the image and the chart: %w", err)
	}
	if err := b.writeBundle(); err != nil {
		return fmt.Errorf("build the bundle: %w", err)
	}

	if err := b.writeArtifact("RELEASE_NOTES.md", 0o644, []byte(notes)); err != nil {
		return err
	}
	if err := b.writeFromTemplate("dist/README.txt", 0o644); err != nil {
		return err
	}
	if err := b.writeFromTemplate("install.sh", 0o755); err != nil {
		return err
	}
	return b.writeChecksums()
}

// writeFromTemplate writes a file of the deploy directory, with the release's addresses, its
// version in place of the word VERSION, and the name of its wheel in place of WHEEL.
func (b *builder) writeFromTemplate(name string, mode fs.FileMode) error {
	template, err := b.readDeployFile(name)
	if err != nil {
		return err
	}
	text := bytes.ReplaceAll(template, []byte("VERSION"), []byte(b.version))
	text = bytes.ReplaceAll(text, []byte("WHEEL"), []byte(b.wheelName))
	return b.writeArtifact(path.Base(name), mode, b.destination.replaceUpstream(text))
}

// writeChecksums writes SHA256SUMS, which covers the artifacts so far.
func (b *builder) writeChecksums() error {
	return os.WriteFile(filepath.Join(b.outDir, "SHA256SUMS"), b.checksums.Bytes(), 0o644)
}

// checkGitTag returns an error unless a binary that reports fullVersion may be published under tag.
func checkGitTag(tag, fullVersion string) error {
	version, metadata, _ := strings.Cut(fullVersion, "+")
	if tag != "v"+version {
		return fmt.Errorf("the tag is %s, but Release in node/version.go is %s: tag this commit v%[2]s, or run \"make version TAG=%[1]s\"", tag, version)
	}
	if metadata == "" {
		return fmt.Errorf("the binary does not know its commit, so the source may differ from %s: build in a Git clone", tag)
	}
	if strings.HasSuffix(metadata, "dirty") {
		return fmt.Errorf("the source differs from the commit of %s: commit or remove what \"git status\" shows", tag)
	}
	return nil
}

// buildTarget writes the artifacts for one platform, and builds its container image. It reuses
// hostBinary for the host's platform.
func (b *builder) buildTarget(target, hostBinary string) error {
	goos, goarch, _ := strings.Cut(target, "/")
	binary := hostBinary
	if goos != runtime.GOOS || goarch != runtime.GOARCH {
		binary = filepath.Join(b.tempDir, goos+"-"+goarch)
		if err := b.compile(goos, goarch, binary); err != nil {
			return err
		}
	}

	if err := b.writeSBOM(goos, goarch, binary); err != nil {
		return fmt.Errorf("generate the SBOM: %w", err)
	}

	files, err := b.binaryWithLicenses(goos, goarch, binary)
	if err != nil {
		return err
	}
	files = append(files, b.completions...)
	if goos != "windows" {
		files = append(files, b.manPages...)
	}
	if goos != "linux" {
		return b.writeArchive(goos, goarch, files)
	}

	systemdFiles, err := b.systemdFiles()
	if err != nil {
		return err
	}
	files = append(files, systemdFiles...)
	if err := b.writeArchive(goos, goarch, files); err != nil {
		return err
	}
	if err := b.writeDebianPackage(goarch, files); err != nil {
		return fmt.Errorf("build the Debian package: %w", err)
	}
	image, err := b.buildContainerImage(goarch, files, b.labels())
	if err != nil {
		return fmt.Errorf("build the container image: %w", err)
	}
	b.images = append(b.images, image)
	return nil
}

// binaryWithLicenses returns the files that every artifact contains: the binary, its license and
// the third-party notices.
func (b *builder) binaryWithLicenses(goos, goarch, binary string) ([]archiveEntry, error) {
	program, err := os.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	license, err := os.ReadFile(filepath.Join(b.sourceDir, "LICENSE"))
	if err != nil {
		return nil, err
	}
	notices, err := b.generateNotices(goos, goarch)
	if err != nil {
		return nil, err
	}
	return []archiveEntry{
		{binaryName(goos), 0o755, program},
		{"LICENSE", 0o644, license},
		{"NOTICES", 0o644, notices},
	}, nil
}

// systemdFiles returns the systemd unit and its configuration file.
func (b *builder) systemdFiles() ([]archiveEntry, error) {
	files := []archiveEntry{
		{name: "rondo.service", mode: 0o644},
		{name: "rondo.env", mode: 0o600}, // operators store S3 credentials in it
	}
	for i := range files {
		data, err := b.readDeployFile(files[i].name)
		if err != nil {
			return nil, err
		}
		files[i].data = data
	}
	return files, nil
}

// writeArchive writes the files into one top-level directory of an archive: a zip file for Windows,
// and a gzipped tar file otherwise.
func (b *builder) writeArchive(goos, goarch string, files []archiveEntry) error {
	baseName := fmt.Sprintf("rondo_%s_%s_%s", b.version, goos, goarch)
	encode := tarGzArchive
	extension := ".tar.gz"
	if goos == "windows" {
		encode = zipArchive
		extension = ".zip"
	}
	archive, err := encode(b.modTime, inDirectory(baseName, files))
	if err != nil {
		return err
	}
	return b.writeArtifact(baseName+extension, 0o644, archive)
}

// writeArtifact writes a file to the output directory and records its checksum.
func (b *builder) writeArtifact(name string, mode fs.FileMode, data []byte) error {
	fmt.Fprintf(&b.checksums, "%x  %s\n", sha256.Sum256(data), name)
	return os.WriteFile(filepath.Join(b.outDir, name), data, mode)
}

// readDeployFile reads a file by its slash-separated path in the source tree's deploy directory.
func (b *builder) readDeployFile(name string) ([]byte, error) {
	return os.ReadFile(filepath.Join(b.sourceDir, "deploy", filepath.FromSlash(name)))
}
