// Command dist builds the release artifacts: an archive for each platform, Debian packages, the
// container image, SBOMs, the Helm chart, a bundle with the documentation and the deployment files,
// the Python and TypeScript clients, the install script, the release notes and their checksums. It
// publishes nothing: publish.sh does that.
//
//	go run ./deploy/dist -out dist
//	go run ./deploy/dist -image rondo.tar    # only the image for this machine
//
// With -prepare or -rename, it builds nothing, and edits the source tree for a release.
//
// Builds are reproducible: the same source and tools produce identical files, regardless of the
// directory and the time. The clients need Python's build tools ($PYTHON, by default /usr/bin/python3)
// and TypeScript's compiler ($TSC, by default tsc). The rest needs only Go, not Docker or dpkg.
//
// Files:
//
//   - prepare.go: setting the version and renaming the repository in the source tree
//   - release.go: the steps of a release, and the artifacts for each platform
//   - destination.go: the repository and the registry that the artifacts refer to
//   - compile.go: reproducible invocations of the go command
//   - archive.go: tar, zip and ar archives with fixed metadata
//   - debian.go: Debian packages
//   - image.go, dockerfile.go: container images, configured from deploy/Dockerfile
//   - oci.go: the multi-platform image and the chart, as a registry stores them
//   - notes.go: the release notes, from the changelog
//   - notices.go: the licenses of third-party code
//   - generate.go: manual pages and SBOMs, which other programs of this repository write
//   - bundle.go: the documentation and the deployment files, adapted to work without the source
//   - chart.go: the packaged Helm chart
//   - clients.go: the wheel and the npm tarball
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"
)

const allTargets = "linux/amd64,linux/arm64,darwin/amd64,darwin/arm64,windows/amd64,windows/arm64"

func main() {
	out := flag.String("out", "dist", "output `DIR` for the release; it must not exist")
	targets := flag.String("targets", allTargets, "platforms to build for, as `OS/ARCH,…`")
	image := flag.String("image", "", "build only the container image for this machine, and write it to `FILE`")
	tag := flag.String("tag", "rondo:latest", "`NAME` of the image that -image builds")
	gitTag := flag.String("git-tag", "", "fail unless the source is unmodified, has its real addresses, and its version and changelog are those of this `TAG`, such as v0.1.0")
	clients := flag.String("clients", "", "build only the Python and TypeScript clients, which must have this `VERSION`")
	prepare := flag.String("prepare", "", "only edit the source: set the version and the changelog to those of this `TAG`")
	rename := flag.String("rename", "", "only edit the source: set the module paths and the addresses to those of the repository `OWNER/NAME`")
	to := upstream
	flag.StringVar(&to.repository, "repository", to.repository, "the repository on GitHub that publishes the release, as `OWNER/NAME`")
	flag.StringVar(&to.registry, "registry", to.registry, "`HOST` of the registry that gets the image and the chart")
	flag.Parse()

	var err error
	switch {
	case (*prepare != "" || *rename != "") && flag.NFlag() > 1:
		err = errors.New("-prepare and -rename only edit the source: use each without other flags")
	case *prepare != "":
		err = prepareVersion(".", *prepare, time.Now())
	case *rename != "":
		err = renameRepository(".", *rename)
	case *clients != "" && (*image != "" || *gitTag != ""):
		err = errors.New("-clients builds neither an image nor a release: leave out -image and -git-tag")
	case *clients != "":
		err = buildClients(".", *out, *clients)
	case *image == "" && *gitTag != "":
		err = buildTaggedRelease(".", *out, strings.Split(*targets, ","), *gitTag, to)
	case *image == "":
		err = buildRelease(".", *out, strings.Split(*targets, ","), "", to)
	case *gitTag != "":
		err = errors.New("-git-tag applies only to a release: leave out -image")
	default:
		err = buildLocalImage(".", *image, *tag)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "dist:", err)
		os.Exit(1)
	}
}
