package dev

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// printWelcome prints the addresses of the nodes, example commands, and what happens next. play may
// be nil.
//
// The examples are labeled with echo, because an interactive zsh does not accept comments by default.
func printWelcome(w io.Writer, opts options, nodes []*proc.Process, play *playground, startupTime time.Duration) {
	fmt.Fprintf(w, "Rondo is ready: %d nodes, formed in %d ms. Data and logs: %s\n\n", len(nodes), startupTime.Milliseconds(), opts.data)
	var urls []string
	for i, n := range nodes {
		urls = append(urls, n.URL())
		region := ""
		if opts.regions != nil {
			region = fmt.Sprintf("  %s (%s)", n.Region, opts.regions[i/opts.nodes].role)
		}
		fmt.Fprintf(w, "  %-4s %s%s\n", n.Name, n.URL(), region)
	}
	if opts.regions != nil {
		fmt.Fprintf(w, "\nA round trip between regions takes %v (--region-delay).\n", opts.regionDelay)
	}
	if play != nil {
		fmt.Fprintf(w, "\nWeb console with fault injection: %s\n", play.url)
	}
	if opts.expose {
		printExposure(w, opts, nodes)
	}

	faults := fmt.Sprintf("Fault injection: %s, a fault about every %v (--seed %d).", opts.chaos, opts.faultInterval, opts.seed)
	if opts.verify {
		fmt.Fprintf(w, "\n%s Clients read and write for %v; then the history is checked.\nPress Ctrl-C to check it now, or twice to exit immediately.\n\n", faults, opts.duration)
		return
	}

	switch {
	case opts.secure:
		printSecureExamples(w, nodes[0])
	case opts.regions != nil:
		printRegionExamples(w, opts, nodes, play)
	default:
		printExamples(w, urls)
	}
	if opts.chaos == "" {
		fmt.Fprintln(w, "Ctrl-C stops it.")
		return
	}
	fmt.Fprintf(w, "%s Ctrl-C stops it.\nTo check the effect on your data, run this in another terminal:\n\n  rondo verify --node %s\n\n", faults, strings.Join(urls, ","))
}

// printExposure warns that the cluster is reachable from the network, and lists the ports that a
// container must publish for the printed addresses to work.
func printExposure(w io.Writer, opts options, nodes []*proc.Process) {
	publish := func(port int) string { return fmt.Sprintf(" -p 127.0.0.1:%[1]d:%[1]d", port) }
	access := "a password is required"
	flags := ""
	if !opts.secure {
		access = "anyone who can reach them has full access"
		flags = publish(opts.port - 1) // the console
	}
	for _, n := range nodes {
		flags += publish(n.HTTP)
	}
	fmt.Fprintf(w, "\nThese ports listen on all interfaces (--expose); %s.\nTo reach them from outside a container, start it with:\n %s\n", access, flags)
}

// printExamples prints commands that demonstrate replication and siblings.
func printExamples(w io.Writer, urls []string) {
	fmt.Fprintf(w, `
Paste into another terminal:

  echo '# write through one node, read through another'
  curl -X PUT %[1]s/v1/kv/carts/alice -d '{"items":["tea"]}'
  curl %[2]s/v1/kv/carts/alice

  echo '# two devices have read a cart, and both change it: both versions are kept'
  curl -X PUT %[1]s/v1/kv/carts/bob -d '["tea"]'
  SEEN=$(curl -sI %[1]s/v1/kv/carts/bob | tr -d '\r' | sed -n 's/^Rondo-Context: //p')
  curl -X PUT %[1]s/v1/kv/carts/bob -H "Rondo-Context: $SEEN" -d '["tea","milk"]'
  curl -X PUT %[2]s/v1/kv/carts/bob -H "Rondo-Context: $SEEN" -d '["tea","bread"]'
  curl %[1]s/v1/kv/carts/bob

  echo '# show what each replica stores'
  curl %[1]s/v1/explain/carts/bob

  echo '# make a backup'
  curl -X POST '%[1]s/v1/backups?wait=1m'

`, urls[0], urls[len(urls)-1])
}

// printSecureExamples prints commands that demonstrate authentication and TLS.
func printSecureExamples(w io.Writer, first *proc.Process) {
	fmt.Fprintf(w, `
The cluster is secured: clients must authenticate with the cluster secret or as a user.
Paste into another terminal:

  echo '# with the secret, you are admin'
  export RONDO_SECRET_FILE=%[2]s RONDO_NODE=%[1]s
  rondo put carts alice '{"items":["tea"]}'
  rondo status --all

  echo '# create a user with limited permissions'
  PASSWORD=$(rondo user add alice --write carts)
  rondo ca > ca.pem
  curl --cacert ca.pem -u "alice:$PASSWORD" %[1]s/v1/kv/carts/alice

`, first.URL(), shell.QuoteWord(first.SecretFile))
}

// printRegionExamples prints commands that demonstrate the latency between regions, and the effect
// of a network partition.
func printRegionExamples(w io.Writer, o options, nodes []*proc.Process, play *playground) {
	primary := slices.IndexFunc(o.regions, region.isPrimary)
	other := (primary + 1) % len(o.regions)
	here := nodes[primary*o.nodes]
	there := nodes[other*o.nodes]
	const timed = `curl -s -o /dev/null -w '%{http_code} in %{time_total} s\n'`
	write := func(level string) string {
		return fmt.Sprintf(`%s -X PUT '%s/v1/kv/carts/alice?consistency=%s' -d '["tea"]'`, timed, here.URL(), level)
	}
	read := func(level string) string {
		return fmt.Sprintf(`%s '%s/v1/kv/carts/alice?consistency=%s'`, timed, there.URL(), level)
	}
	// With one primary region, only the requests of a read replica cross the link.
	crossing := read("quorum")
	if o.regions[other].isPrimary() {
		crossing = write("quorum")
	}
	fmt.Fprintf(w, `
Paste into another terminal:

  echo '# write in %[1]s and read in %[2]s: local waits for no other region'
  %[3]s
  sleep 1; %[4]s

  echo '# quorum waits for a round trip between regions'
  %[5]s

  echo '# cut the link between the regions: local still works, quorum fails'
  curl -s -X POST %[6]s/play/link/cut
  %[3]s
  %[5]s
  curl -s -X POST %[6]s/play/link/restore

`, here.Region, there.Region, write("local"), read("local"), crossing, play.url)
}
