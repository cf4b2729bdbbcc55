package topology

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rondodb/rondo/api"
)

var recommendedCommand = regexp.MustCompile(`rondo ((?:ring|region) (?:remove|replace) [\w ]+)`)

// refusalOf returns why a command is refused, or "".
func refusalOf(s *planner, command string) string {
	words := strings.Fields(command)
	var c api.RingChange
	switch words[0] + " " + words[1] {
	case "region remove":
		c.Regions = map[string]api.RegionChange{words[2]: {Remove: true}}
	case "region promote":
		c.Promote = words[2]
	case "ring remove":
		c.Remove = words[2:]
	case "ring replace":
		for pair := range slices.Chunk(words[2:], 2) {
			c.Replace = append(c.Replace, api.Replacement{Old: pair[0], New: pair[1]})
		}
	}
	p, _, err := s.planChange(c)
	if err != nil {
		return err.Error()
	}
	return strings.Join(p.Refused, "; ")
}

// The disk of n3 was replaced while part or all of the read replica region is down.
func TestRecommendedCommandsAreAccepted(t *testing.T) {
	for _, dead := range [][]int{{3, 4}, {3, 4, 5}, {3, 4, 5, 6}} {
		s := regionSituation(t, api.RoleReplica, dead...)
		s.nodes = append(s.nodes, Node{ID: testID(10), Name: "n3", Region: "eu", Alive: true, WantsToJoin: true})
		for i := 6; i < 9; i++ {
			s.nodes[i].Region = "us" // n7 to n9 are spare nodes
		}
		s.view = newView(s.self, s.layout, s.nodes, Progress{})

		for _, first := range []string{"ring replace n3 n3", "ring remove n3", "region promote us"} {
			refusal := refusalOf(s, first)
			matches := recommendedCommand.FindAllStringSubmatch(refusal, -1)
			if len(matches) == 0 {
				t.Errorf("dead %v, %s: got %q, want a recommended command", dead, first, refusal)
			}
			for _, match := range matches {
				command := match[1]
				for spare := 7; spare <= 9; spare++ {
					command = strings.Replace(command, "NEW", fmt.Sprint("n", spare), 1)
				}
				if got := refusalOf(s, command); got != "" {
					t.Errorf("dead %v, %s recommends %s: got %q, want it accepted", dead, first, command, got)
				}
			}
		}
	}
}
