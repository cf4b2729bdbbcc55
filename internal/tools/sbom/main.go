// Command sbom prints a CycloneDX software bill of materials for a Go binary. deploy/dist runs it.
//
//	go -C internal/tools run ./sbom -source DIR -version 0.1.0 -time 2026-01-31T12:00:00Z BINARY
//
// The components are the modules in the binary's build information, and the standard library. Their
// licenses are identified from the license files in each module's root directory. The output
// depends only on the arguments, so that releases stay reproducible.
package main

import (
	"bytes"
	"crypto/sha256"
	"debug/buildinfo"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/CycloneDX/cyclonedx-go"
	"github.com/google/licensecheck"
	"github.com/package-url/packageurl-go"
)

func main() {
	source := flag.String("source", "", "`DIR` of the module from which the binary was built")
	version := flag.String("version", "", "`VERSION` of the binary, such as 0.1.0")
	timestamp := flag.String("time", "", "`TIME` of the release, in RFC 3339 format")
	flag.Parse()
	if flag.NArg() != 1 || *source == "" || *version == "" || *timestamp == "" {
		fmt.Fprintln(os.Stderr, "usage: sbom -source DIR -version VERSION -time TIME BINARY")
		os.Exit(2)
	}
	if err := printSBOM(flag.Arg(0), *source, *version, *timestamp); err != nil {
		fmt.Fprintln(os.Stderr, "sbom:", err)
		os.Exit(1)
	}
}

func printSBOM(binary, sourceDir, version, timestamp string) error {
	program, err := os.ReadFile(binary)
	if err != nil {
		return err
	}
	info, err := buildinfo.Read(bytes.NewReader(program))
	if err != nil {
		return fmt.Errorf("read the build information of %s: %w", binary, err)
	}

	application, err := newComponent(info.Main.Path, "v"+version, sourceDir)
	if err != nil {
		return err
	}
	application.Type = cyclonedx.ComponentTypeApplication
	application.Hashes = &[]cyclonedx.Hash{{Algorithm: cyclonedx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(program))}}
	var settings []cyclonedx.Property
	for _, setting := range info.Settings {
		settings = append(settings, cyclonedx.Property{Name: "go:build:" + setting.Key, Value: setting.Value})
	}
	application.Properties = &settings

	libraries, err := libraryComponents(info, sourceDir)
	if err != nil {
		return err
	}
	var references []string
	for _, library := range libraries {
		references = append(references, library.BOMRef)
	}

	bom := cyclonedx.NewBOM()
	bom.Metadata = &cyclonedx.Metadata{Timestamp: timestamp, Component: &application}
	bom.Components = &libraries
	bom.Dependencies = &[]cyclonedx.Dependency{{Ref: application.BOMRef, Dependencies: &references}}
	encoder := cyclonedx.NewBOMEncoder(os.Stdout, cyclonedx.BOMFileFormatJSON).SetPretty(true)
	return encoder.EncodeVersion(bom, cyclonedx.SpecVersion1_6) // more scanners read 1.6 than 1.7
}

// libraryComponents returns the standard library and the modules that are linked into a binary.
func libraryComponents(info *buildinfo.BuildInfo, sourceDir string) ([]cyclonedx.Component, error) {
	goRoot, err := runGo(sourceDir, "env", "GOROOT")
	if err != nil {
		return nil, err
	}
	// "stdlib" is its name in the Go vulnerability database.
	stdlib, err := newComponent("stdlib", "v"+strings.TrimPrefix(info.GoVersion, "go"), goRoot)
	if err != nil {
		return nil, err
	}

	components := []cyclonedx.Component{stdlib}
	for _, module := range info.Deps {
		if module.Replace != nil {
			return nil, fmt.Errorf("%s is replaced, so its version does not identify its code: remove the replace directive", module.Path)
		}
		dir, err := runGo(sourceDir, "list", "-m", "-f", "{{.Dir}}", module.Path)
		if err != nil {
			return nil, err
		}
		component, err := newComponent(module.Path, module.Version, dir)
		if err != nil {
			return nil, err
		}
		// This is the line of go.sum. It is not the hash of a file, so it does not belong in Hashes.
		component.Properties = &[]cyclonedx.Property{{Name: "go:sum", Value: module.Sum}}
		components = append(components, component)
	}
	return components, nil
}

// newComponent describes the module whose source is in dir.
func newComponent(modulePath, version, dir string) (cyclonedx.Component, error) {
	license, err := licenseExpression(dir)
	if err != nil {
		return cyclonedx.Component{}, fmt.Errorf("identify the license of %s: %w", modulePath, err)
	}
	namespace, name := path.Split(modulePath)
	url := packageurl.NewPackageURL(packageurl.TypeGolang, strings.TrimSuffix(namespace, "/"), name, version, nil, "").ToString()
	return cyclonedx.Component{
		BOMRef:     url,
		Type:       cyclonedx.ComponentTypeLibrary,
		Name:       modulePath,
		Version:    version,
		PackageURL: url,
		Licenses:   &cyclonedx.Licenses{{Expression: license}},
	}, nil
}

// licenseFile matches the names of the files that may contain a license.
var licenseFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying)`)

// licenseExpression returns the licenses in the license files of dir as an SPDX expression. A text
// does not say in a form that can be parsed whether its licenses are alternatives, so the
// expression requires all of them.
func licenseExpression(dir string) (string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	var ids []string
	for _, entry := range entries {
		if entry.IsDir() || !licenseFile.MatchString(entry.Name()) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		if err != nil {
			return "", err
		}
		for _, match := range licensecheck.Scan(text).Match {
			ids = append(ids, match.ID)
		}
	}
	if len(ids) == 0 {
		return "", fmt.Errorf("no known license in %s", dir)
	}
	slices.Sort(ids)
	return strings.Join(slices.Compact(ids), " AND "), nil
}

// runGo runs the go command in dir, and returns its output without the final newline.
func runGo(dir string, args ...string) (string, error) {
	cmd := exec.Command("go", args...)
	cmd.Dir = dir
	cmd.Stderr = os.Stderr
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w", strings.Join(args, " "), err)
	}
	return strings.TrimSpace(string(output)), nil
}
