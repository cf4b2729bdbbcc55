package main

import (
	"fmt"
	"regexp"
	"strings"
)

// destination is where a release is published. Its files refer to these addresses.
type destination struct {
	registry   string // host of the container registry, such as ghcr.io
	repository string // OWNER/NAME on GitHub
}

// upstream is the destination that the files in the source tree name.
var upstream = destination{registry: "ghcr.io", repository: "rondodb/rondo"}

// validRepository matches the names that both GitHub and a container registry accept.
var validRepository = regexp.MustCompile(`(?i)^[a-z0-9]+(-+[a-z0-9]+)*/[a-z0-9]+((\.|__?|-+)[a-z0-9]+)*$`)

func (d destination) validate() error {
	if !validRepository.MatchString(d.repository) {
		return fmt.Errorf("the repository %q cannot name an image: use OWNER/NAME, each beginning and ending with a letter or digit", d.repository)
	}
	return nil
}

// image returns the name of the container image, without a tag. Registries allow only lower case.
func (d destination) image() string {
	return d.registry + "/" + strings.ToLower(d.repository)
}

// chart returns the name of the Helm chart in the registry, without a tag.
func (d destination) chart() string {
	return d.image() + "/charts/rondo"
}

func (d destination) repositoryURL() string {
	return "https://github.com/" + d.repository
}

// sourceURL returns the address of a file in the source of a release.
func (d destination) sourceURL(version, name string) string {
	return fmt.Sprintf("%s/tree/v%s/%s", d.repositoryURL(), version, name)
}

// replaceUpstream returns a text file of the source tree with the addresses of d in place of
// upstream's. It leaves Go's import paths as they are.
func (d destination) replaceUpstream(text []byte) []byte {
	addresses := strings.NewReplacer(
		upstream.image(), d.image(),
		upstream.repositoryURL(), d.repositoryURL(),
		"--repo "+upstream.repository, "--repo "+d.repository, // for the GitHub CLI
	)
	return []byte(addresses.Replace(string(text)))
}
