package main

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestBadFlagsAreRefused(t *testing.T) {
	cases := map[string]string{
		"-parts tail,redis":   `unknown name "redis"`,
		"-rounds 0":           "at least 1",
		"-slice 1ms":          "at least 200ms",
		"-scale 0":            "above 0",
		"-save -profiles dir": "cannot be combined with -save",
		"-save -scale 0.1":    "must not be published",
		"tail":                "unexpected argument",
	}
	for args, want := range cases {
		_, err := parseFlags(strings.Fields(args))
		assert.ErrorContains(t, err, want, args)
	}
}

func TestFailedPartLosesNoOthers(t *testing.T) {
	ending := func(name string, err error) part {
		return part{name: name, measure: func(*benchmark, context.Context) ([]row, error) { return nil, err }}
	}
	b := &benchmark{options: options{parts: []part{ending("first", nil), ending("second", assert.AnError), ending("third", nil)}}}
	var reported []string
	err := runParts(t.Context(), b, func(name string, _ []row) error {
		reported = append(reported, name)
		return nil
	})
	assert.Equal(t, []string{"first", "third"}, reported)
	assert.ErrorIs(t, err, assert.AnError)
	assert.ErrorContains(t, err, "-parts second")
}
