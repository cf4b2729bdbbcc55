package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// imageConfig is the "config" object of a Docker image. The image format defines its field names.
type imageConfig struct {
	User         string
	Env          []string
	Entrypoint   []string
	Cmd          []string
	ExposedPorts map[string]struct{}
	Volumes      map[string]struct{}
	StopSignal   string
	Healthcheck  healthcheck
	Labels       map[string]string `json:",omitempty"`
}

// healthcheck is the image's equivalent of a HEALTHCHECK instruction.
type healthcheck struct {
	Test        []string // "CMD", followed by the command
	Interval    time.Duration
	Timeout     time.Duration
	StartPeriod time.Duration
	Retries     int
}

// parseFinalStage returns the configuration in the "FROM scratch" stage of a Dockerfile. It supports
// only the instructions that deploy/Dockerfile uses.
func parseFinalStage(dockerfile string) (config imageConfig, err error) {
	_, stage, found := strings.Cut(dockerfile, "\nFROM scratch\n")
	if !found {
		return config, errors.New(`parse Dockerfile: no "FROM scratch" stage`)
	}
	stage = strings.ReplaceAll(stage, "\\\n", " ") // join continuation lines

	for line := range strings.Lines(stage) {
		instruction, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		words := strings.Fields(value)
		switch instruction {
		case "", "#", "COPY": // buildContainerImage adds the files
		case "USER":
			config.User = value
		case "ENV":
			config.Env = append(config.Env, words...)
		case "EXPOSE":
			config.ExposedPorts = setOf(words)
		case "VOLUME":
			config.Volumes = setOf(words)
		case "STOPSIGNAL":
			config.StopSignal = value
		case "ENTRYPOINT":
			err = json.Unmarshal([]byte(value), &config.Entrypoint)
		case "CMD":
			err = json.Unmarshal([]byte(value), &config.Cmd)
		case "HEALTHCHECK":
			err = config.Healthcheck.parse(value)
		default:
			err = errors.New("unknown instruction")
		}
		if err != nil {
			return config, fmt.Errorf("parse Dockerfile: %s: %w", instruction, err)
		}
	}
	return config, nil
}

// parse reads the options and the command of a HEALTHCHECK instruction.
func (h *healthcheck) parse(value string) (err error) {
	options, command, _ := strings.Cut(value, " CMD ")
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

// setOf returns the items as a map with empty values, which is how the image format encodes sets.
func setOf(items []string) map[string]struct{} {
	set := map[string]struct{}{}
	for _, item := range items {
		set[item] = struct{}{}
	}
	return set
}
