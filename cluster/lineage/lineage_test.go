package lineage

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

func TestClusterIsACopyOnlyIfNoOriginalNodeResponds(t *testing.T) {
	type instances = map[ring.NodeID]instance
	for name, test := range map[string]struct {
		reported instances
		want     int64
	}{
		"unchanged":             {instances{"a": {CopyID: 0}, "b": {CopyID: 7}}, 0},
		"one node was moved":    {instances{"a": {CopyID: 9}, "b": {CopyID: 7}}, 0},
		"only new nodes":        {instances{"c": {CopyID: 3}}, 0},
		"all were copied":       {instances{"a": {CopyID: 9}, "b": {CopyID: 8}}, 1},
		"a copy and a new node": {instances{"a": {CopyID: 9}, "c": {CopyID: 0}}, 1},
	} {
		s := state{Instances: instances{"a": {CopyID: 0}, "b": {CopyID: 7}}}
		s.addMark("p")
		s.detectCopy(test.reported)
		assert.Equal(t, test.want, s.CopiedAfter, name)
	}
}

func TestFirstMarkOfACopyFollowsTheCopying(t *testing.T) {
	var s state
	s.detectCopy(map[ring.NodeID]instance{"a": {CopyID: 9}})
	s.addMark("p")
	assert.Positive(t, s.CopiedAfter)
	assert.Greater(t, s.Marks[0].Number, s.CopiedAfter)
}

func TestLineageIsBounded(t *testing.T) {
	var s state
	for process := range maxMarks + 2 {
		s.addMark(strconv.Itoa(process))
		s.addMark(strconv.Itoa(process))
	}
	assert.Len(t, s.Marks, maxMarks)
	assert.Equal(t, int64(4), s.Forgotten)
	assert.Equal(t, api.LineageMark{Process: "2", Number: 6}, s.Marks[0])
}
