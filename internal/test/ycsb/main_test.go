package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestBadFlagsAreRefused(t *testing.T) {
	cases := map[string]string{
		"-systems rondo,redis":               `unknown name "redis"`,
		"-rates 1000,0":                      `"0" is not a positive whole number`,
		"-rounds 0":                          "at least 1",
		"-parts kill -workloads a":           "-workloads needs throughput",
		"-render -rounds 1":                  "cannot be combined with -rounds",
		"-save -profiles dir":                "cannot be combined with -save",
		"-save -large-rounds 2":              "at least 3 rounds of 10s",
		"-save -duration 3s":                 "at least 3 rounds of 10s",
		"-profiles dir":                      "needs a single one",
		"-parts large -records 1000":         "-records needs throughput or latency or kill",
		"-scale-duration 5s":                 "-scale-duration needs scale-out",
		"-tail-duration 0s":                  "at least 1s",
		"-parts tail -sustained-duration 1m": "-sustained-duration needs sustained",
	}
	for args, want := range cases {
		_, err := parseFlags(strings.Fields(args))
		assert.ErrorContains(t, err, want, args)
	}
}
