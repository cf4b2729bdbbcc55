package health

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
)

const (
	secretSetting = "the fingerprint of RONDO_SECRET_FILE"
	noSecret      = "none"

	restartAdvice  = "The cluster is as open as its most open node: give all nodes the same settings, and restart those that you change."
	rotationAdvice = "This is normal while you rotate the secret: complete the current step on all nodes, which reload the file without a restart."
)

// IsSecretRotation reports whether a warning says only that the nodes' secret files differ.
func IsSecretRotation(warning api.Warning) bool {
	return warning.Code == api.WarningSecurityMismatch && strings.HasSuffix(warning.Message, rotationAdvice)
}

// mismatchWarnings compares the security settings and versions of all running nodes. That includes
// those outside the ring, because they serve requests too.
func mismatchWarnings(members []api.Member, reports []Report) (warnings []api.Warning) {
	versions := valueGroups{}
	settings := map[string]valueGroups{}
	addSetting := func(name, value, node string) {
		if settings[name] == nil {
			settings[name] = valueGroups{}
		}
		settings[name].add(value, node)
	}
	for _, member := range members {
		if member.Health == api.MemberDead {
			continue
		}
		versions.add(member.Version, member.Name)
		addSetting(secretSetting, cmp.Or(strings.Join(member.Secret, "+"), noSecret), member.Name)
		for name, value := range member.Security {
			addSetting("RONDO_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_")), value, member.Name)
		}
	}

	var differences, nodes []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if groups := settings[name]; len(groups) > 1 {
			differences = append(differences, name+" is "+groups.describe())
			nodes = append(nodes, groups.outliers()...)
		}
	}
	if len(differences) > 0 {
		advice := restartAdvice
		if secrets := settings[secretSetting]; len(differences) == 1 && len(secrets) > 1 && secrets[noSecret] == nil {
			advice = rotationAdvice
		}
		slices.Sort(nodes)
		warnings = append(warnings, api.Warning{
			Code:    api.WarningSecurityMismatch,
			Nodes:   slices.Compact(nodes),
			Message: "The effective security settings differ: " + strings.Join(differences, "; ") + ". " + advice,
		})
	}
	if len(versions) > 1 {
		warnings = append(warnings, api.Warning{
			Code:    api.WarningVersionMismatch,
			Nodes:   versions.outliers(),
			Message: "The version is " + versions.describe() + ": " + upgradeAdvice(members, reports),
		})
	}
	return warnings
}

// upgradeAdvice says what to do about nodes with different versions. Two incompatible members matter more
// than a node outside the ring.
func upgradeAdvice(members []api.Member, reports []Report) string {
	isInRing := func(id string) bool {
		return slices.ContainsFunc(members, func(m api.Member) bool { return m.ID == id && m.State != "none" })
	}
	advice := "finish the upgrade, one node at a time."
	for _, report := range reports {
		for _, observed := range report.Observed {
			if observed.Cause != api.CauseIncompatible {
				continue
			}
			advice = observed.Message + "."
			if isInRing(report.ID) && isInRing(observed.NodeID) {
				return advice
			}
		}
	}
	return advice
}

// valueGroups holds the names of nodes by their value of one property.
type valueGroups map[string][]string

func (g valueGroups) add(value, node string) { g[value] = append(g[value], node) }

// describe returns a text such as "admin on n3, but none on n1 and n2".
func (g valueGroups) describe() string {
	var parts []string
	for _, value := range slices.Sorted(maps.Keys(g)) {
		parts = append(parts, value+" on "+nameList(g[value]))
	}
	return strings.Join(parts, ", but ")
}

// outliers returns the sorted names of the nodes whose value is not that of a majority.
func (g valueGroups) outliers() (names []string) {
	total := 0
	for _, nodes := range g {
		total += len(nodes)
	}
	for _, nodes := range g {
		if 2*len(nodes) <= total {
			names = append(names, nodes...)
		}
	}
	slices.Sort(names)
	return names
}
