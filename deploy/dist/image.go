package main

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// imageConfig is how a container starts, in the words of the image format.
type imageConfig struct {
	User         string
	Env          []string
	Entrypoint   []string
	Cmd          []string
	ExposedPorts map[string]struct{}
	Volumes      map[string]struct{}
	StopSignal   string
	Healthcheck  struct {
		Test                           []string
		Interval, Timeout, StartPeriod time.Duration
		Retries                        int
	}
}

// user owns the directories that a container writes to.
const user = 65532

// image returns the image that deploy/Dockerfile describes, with the files of an archive, as
// "docker load" takes it. It needs no container engine.
func (b *builder) image(arch string, files []file, tags ...string) ([]byte, error) {
	text, err := os.ReadFile(filepath.Join(b.source, "deploy", "Dockerfile"))
	if err != nil {
		return nil, err
	}
	config, err := lastStage(string(text))
	if err != nil {
		return nil, err
	}
	content := []file{{"data/", 0o755, nil}, {"secret/", 0o700, nil}, {"tmp/", 0o755, nil}}
	for _, f := range files {
		if f.name == "rondo" || f.name == "LICENSE" || f.name == "NOTICES" {
			content = append(content, f)
		}
	}
	layer, err := archived(b.time, content, map[string]int{"data/": user, "secret/": user, "tmp/": user})
	if err != nil {
		return nil, err
	}
	description, err := json.Marshal(map[string]any{
		"architecture": arch, "os": "linux", "created": b.time, "config": config,
		"rootfs": map[string]any{
			"type": "layers", "diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))},
		},
	})
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("%x.json", sha256.Sum256(description))
	manifest, err := json.Marshal([]map[string]any{{
		"Config": name, "RepoTags": tags, "Layers": []string{"layer.tar"},
	}})
	if err != nil {
		return nil, err
	}
	return archived(b.time, []file{
		{"manifest.json", 0o644, manifest}, {name, 0o644, description}, {"layer.tar", 0o644, layer},
	}, nil)
}

// lastStage reads the configuration from the last stage of a Dockerfile. It knows only the
// instructions that ours has.
func lastStage(text string) (c imageConfig, err error) {
	_, text, found := strings.Cut(text, "\nFROM scratch\n")
	if !found {
		return c, errors.New("read Dockerfile: there is no stage \"FROM scratch\"")
	}
	text = strings.ReplaceAll(text, "\\\n", " ")
	set := func(words []string) map[string]struct{} {
		all := map[string]struct{}{}
		for _, w := range words {
			all[w] = struct{}{}
		}
		return all
	}
	for line := range strings.Lines(text) {
		instruction, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		words := strings.Fields(value)
		switch instruction {
		case "", "#", "COPY":
		case "USER":
			c.User = value
		case "ENV":
			c.Env = append(c.Env, words...)
		case "EXPOSE":
			c.ExposedPorts = set(words)
		case "VOLUME":
			c.Volumes = set(words)
		case "STOPSIGNAL":
			c.StopSignal = value
		case "ENTRYPOINT":
			err = json.Unmarshal([]byte(value), &c.Entrypoint)
		case "CMD":
			err = json.Unmarshal([]byte(value), &c.Cmd)
		case "HEALTHCHECK":
			err = c.health(value)
		default:
			err = errors.New("unknown instruction")
		}
		if err != nil {
			return c, fmt.Errorf("read Dockerfile: %s: %w", instruction, err)
		}
	}
	return c, nil
}

// health reads the options of HEALTHCHECK, and its command.
func (c *imageConfig) health(value string) (err error) {
	options, command, _ := strings.Cut(value, " CMD ")
	h := &c.Healthcheck
	if err := json.Unmarshal([]byte(command), &h.Test); err != nil {
		return err
	}
	h.Test = append([]string{"CMD"}, h.Test...)
	for _, option := range strings.Fields(options) {
		name, text, _ := strings.Cut(option, "=")
		switch name {
		case "--interval":
			h.Interval, err = time.ParseDuration(text)
		case "--timeout":
			h.Timeout, err = time.ParseDuration(text)
		case "--start-period":
			h.StartPeriod, err = time.ParseDuration(text)
		case "--retries":
			h.Retries, err = strconv.Atoi(text)
		default:
			err = errors.New("unknown option " + name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
