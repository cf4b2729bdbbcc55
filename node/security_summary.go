package node

import (
	"slices"
	"strconv"

	"github.com/rondodb/rondo/cluster/auth"
)

// Each node gossips its effective security settings in one byte, so that every node can compare them.
// This encoding is part of the peer protocol.
const (
	securityAnonymousShift = 0 // two bits: none, read, write or admin
	securityAuditShift     = 2 // two bits: an index of gossipedAuditLevels
	securityInsecure       = 1 << 4
	securityPlainHTTP      = 1 << 5
	securityKnown          = 1 << 7
)

var (
	gossipedAccess      = []auth.Action{0, auth.Read, auth.Write, auth.Admin}
	gossipedAccessNames = []string{"none", "read", "write", "admin"}
	gossipedAuditLevels = []string{"none", "changes", "writes", "all"}
)

// securitySummary returns the value of gossip.Config.Security.
func (c *Config) securitySummary() uint8 {
	summary := uint8(securityKnown)
	summary |= uint8(slices.Index(gossipedAccess, c.anonymousAccess())) << securityAnonymousShift
	summary |= uint8(slices.Index(gossipedAuditLevels, c.Audit)) << securityAuditShift
	if c.AcceptsUnauthenticated() {
		summary |= securityInsecure
	}
	if c.acceptsPlainHTTP() {
		summary |= securityPlainHTTP
	}
	return summary
}

// describeSecurity converts a summary to api.Member.Security.
func describeSecurity(summary uint8) map[string]string {
	if summary&securityKnown == 0 {
		return nil
	}
	return map[string]string{
		"anonymous":  gossipedAccessNames[summary>>securityAnonymousShift&3],
		"audit":      gossipedAuditLevels[summary>>securityAuditShift&3],
		"insecure":   strconv.FormatBool(summary&securityInsecure != 0),
		"plain-http": strconv.FormatBool(summary&securityPlainHTTP != 0),
	}
}
