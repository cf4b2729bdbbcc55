// Package link has the commands for clusters that follow others, and compares two clusters.
package link

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/httpapi/verdict"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// New returns the command "rondo link".
func New(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "link",
		Short: "Show which cluster this one follows, and change that",
		Args:  cobra.NoArgs,
	}
	s.AddOutput(cmd.PersistentFlags(), "table", "json (the node's answer)")
	cmd.RunE = s.Ask(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		l, err := admin.Link(cmd.Context(), c)
		if err != nil {
			return err
		}
		return s.Show(l, text(l))
	})
	status := &cobra.Command{
		Use: "status", Short: "The same as \"rondo link\"", Args: cobra.NoArgs, RunE: cmd.RunE,
	}
	cmd.AddCommand(status, newAddCommand(s), newPromoteCommand(s), newRemoveCommand(s))
	return cmd
}

// text says all that is known about the link.
func text(l *api.Link) string {
	if l.Name == "" {
		return "This cluster follows none. " + writers(l) + "\n"
	}
	text := verdict.LinkText(l) + "\n"
	if l.State == api.LinkFollowing && l.Node != "" {
		text += fmt.Sprintf("%s copies: %s so far, %s waiting.\n", shell.Quote(l.Node),
			shell.Plural(l.Copied, "key"), shell.Count(l.Waiting))
	}
	if !l.Compared.IsZero() {
		text += "All keys were last compared " + shell.Duration(time.Since(l.Compared)) +
			" ago.\n"
	}
	return text + writers(l) + "\n"
}

// writers says whether clients may write.
func writers(l *api.Link) string {
	if l.ReadOnly == "" {
		return "Clients may write."
	}
	return "Clients may not write: " + l.ReadOnly + "."
}

// noteUnreached names the members that do not know a change of the link yet.
func noteUnreached(s *shell.Session, l *api.Link) {
	if len(l.Unreached) > 0 {
		s.Note("note: %s did not answer, and will know this once the other members reach them",
			shell.AndList(l.Unreached))
	}
}

// cluster are flags that say how to reach another cluster.
type cluster struct {
	prefix             string
	user, password, ca *string
}

// addCluster adds the flags, whose names begin with a prefix.
func addCluster(flags *pflag.FlagSet, prefix string) *cluster {
	return &cluster{
		prefix: prefix,
		user: flags.String(prefix+"-user", "", "`NAME` of a user of the other cluster who may "+
			"read all buckets; without it, everybody must be allowed to"),
		password: flags.String(prefix+"-password-file", "", "`FILE` with the password of that "+
			"user (default: this terminal)"),
		ca: flags.String(prefix+"-ca", "", "`FILE` with the authorities that certify the nodes "+
			"of the other cluster, as \"rondo ca\" prints it there (default: those that the "+
			"system trusts)"),
	}
}

// at returns how to reach the other cluster at these nodes.
func (f *cluster) at(s *shell.Session, nodes []string) (to api.LinkRequest, err error) {
	to.Nodes, to.User = nodes, *f.user
	if *f.ca != "" {
		b, err := os.ReadFile(*f.ca)
		if err == nil {
			_, err = secret.Trust(b)
		}
		if err != nil {
			return to, shell.UsageError(fmt.Errorf("read the authorities: %w", err))
		}
		to.Authority = string(b)
	}
	switch {
	case to.User != "":
		to.Password, err = s.Password(to.User, *f.password,
			"use --"+f.prefix+"-password-file FILE")
	case *f.password != "":
		err = errors.New("whose password is that? name the user with --" + f.prefix + "-user")
	}
	if err != nil {
		return to, shell.UsageError(err)
	}
	return to, nil
}
