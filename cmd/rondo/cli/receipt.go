package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/ring"
)

// printWriteResult saves the new context and reports how many replicas acknowledged a write. verb
// is "written", "changed" or "deleted".
func printWriteResult(s *shell.Session, verb, bucket, key string, written *api.Object, f *keyFlags) error {
	if err := f.saveContext(written.Context); err != nil {
		return fmt.Errorf("%s, but the context could not be saved: %w", verb, err)
	}
	receipt := written.Receipt
	if f.receipt {
		printReceipt(s, receipt)
	}
	if s.Output == "raw" {
		return s.Print(written.Context + "\n")
	}
	if f.options.ReturnValue {
		value := "null\n" // it has expired already
		if len(written.Values) > 0 {
			value = shell.WithNewline(written.Values[0].Data)
		}
		if !s.JSON {
			return s.Print(value) // without layout, which would change its white space
		}
		return s.PrintResult(written, "")
	}

	text := fmt.Sprintf("%s/%s %s: %d of %d replicas acknowledged, %d synced to disk", bucket, shell.Quote(key), verb, receipt.Acked, receipt.N, receipt.Durable)
	if receipt.Fallbacks > 0 && receipt.Fallbacks == receipt.Acked {
		text += ", fallback replicas only (no owner has confirmed it)"
	} else if receipt.Fallbacks > 0 {
		text += ", including " + shell.Plural(receipt.Fallbacks, "fallback replica")
	}
	text += fmt.Sprintf("; ring %d, coordinator %s", receipt.Ring, coordinatorText(receipt))
	if written.Version == written.Context { // only in linearizable buckets, where both are the revision
		text += "; revision " + written.Context
	}
	if !written.Expires.IsZero() {
		text += "; expires " + expiryText(written.Expires)
	}
	return s.PrintResult(written, text+"\n")
}

// printReceipt prints the receipt of a request, with the result of each replica, to standard error.
func printReceipt(s *shell.Session, receipt api.Receipt) {
	var summary string
	if isRead := receipt.Replied > 0; isRead {
		summary = fmt.Sprintf("%d of %d replicas replied (%d required), agreed: %t, repaired: %d", receipt.Replied, receipt.N, receipt.Required, receipt.Agreed, receipt.Repaired)
	} else {
		summary = fmt.Sprintf("%d of %d replicas acknowledged (%d required), %d synced to disk", receipt.Acked, receipt.N, receipt.Required, receipt.Durable)
	}
	s.Logf("receipt: %s; fallback replicas: %d; ring %d; coordinator %s", summary, receipt.Fallbacks, receipt.Ring, coordinatorText(receipt))

	table := shell.NewTable("NODE", "ZONE", "ROLE", "MS", "RESULT")
	if slices.ContainsFunc(receipt.Replicas, func(r api.ReplicaReceipt) bool { return isNamedRegion(r.Region) }) {
		table.AddRegionColumn()
	}
	for _, replica := range receipt.Replicas {
		result := "no response"
		switch {
		case replica.Error != "":
			result = replica.Error
		case replica.OK && replica.Durable:
			result = "ok, synced"
		case replica.OK:
			result = "ok"
		}
		table.AddRegionRow(replica.Region, replica.Node, replica.Zone, replica.Role, fmt.Sprintf("%.2f", replica.MS), result)
	}
	if text := table.String(); text != "" {
		s.Logf("%s", strings.TrimRight(shell.AlignAndWrap(text, shell.TerminalWidth(s.Stderr)), "\n"))
	}
}

// coordinatorText names the coordinator of a request, with its region.
func coordinatorText(r api.Receipt) string {
	if !isNamedRegion(r.Region) {
		return r.Coordinator
	}
	return r.Coordinator + " in region " + r.Region
}

// isNamedRegion reports whether a region is worth showing. A receipt does not say how many regions
// the cluster has, but one that does not use regions has only the default region.
func isNamedRegion(region string) bool { return region != "" && region != ring.DefaultRegion }
