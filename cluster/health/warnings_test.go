package health

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

func equalMembers(count int) *api.Cluster {
	cluster := &api.Cluster{}
	for i := range count {
		cluster.Members = append(cluster.Members, api.Member{
			Name: fmt.Sprint("n", i+1), Health: api.MemberAlive, Version: "1", Secret: []string{"aa"},
			Security: map[string]string{"anonymous": "none", "plain-http": "false"},
		})
	}
	return cluster
}

func TestMismatches(t *testing.T) {
	for want, change := range map[string]func(*api.Member){
		"The version is 1 on n1 and n2, but 2 on n3:":             func(m *api.Member) { m.Version = "2" },
		"RONDO_ANONYMOUS is admin on n3, but none on n1 and n2.":  func(m *api.Member) { m.Security["anonymous"] = "admin" },
		"RONDO_PLAIN_HTTP is false on n1 and n2, but true on n3.": func(m *api.Member) { m.Security["plain-http"] = "true" },
		"RONDO_SECRET_FILE is aa on n1 and n2, but none on n3.":   func(m *api.Member) { m.Secret = nil },
	} {
		cluster := equalMembers(3)
		change(&cluster.Members[2])
		warnings := Warnings(cluster, nil)
		require.Len(t, warnings, 1, want)
		assert.Contains(t, warnings[0].Message, want)
		assert.False(t, IsSecretRotation(warnings[0]), want)
		assert.Equal(t, []string{"n3"}, warnings[0].Nodes, want)

		cluster.Members[2].Health = api.MemberDead
		assert.Empty(t, Warnings(cluster, nil), "what is known about a dead node may be outdated")
	}
}

func TestLargeClusterHasShortWarnings(t *testing.T) {
	cluster := equalMembers(60)
	for i := range 30 {
		cluster.Members[i].Version = "2"
	}
	warnings := Warnings(cluster, nil)
	require.Len(t, warnings, 1)
	assert.Len(t, warnings[0].Nodes, 60, "neither version has a majority")
	assert.Contains(t, warnings[0].Message, "n7 and n8 (and 22 more)")
}
