package link

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/httpapi/verdict"
	"github.com/spf13/cobra"
)

func newAddCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add NAME URL...",
		Short: "Have this cluster hold what another one holds",
		Args:  cobra.MinimumNArgs(2),
	}
	cmd.Flags().SortFlags = false
	source := addCluster(cmd.Flags(), "source")
	overwrite := cmd.Flags().Bool("overwrite", false, "give up the keys that this cluster has; "+
		"without it, there must be none")
	cmd.RunE = s.Ask(func(cmd *cobra.Command, args []string, c *client.Client) error {
		to, err := source.at(s, args[1:])
		if err != nil {
			return err
		}
		to.Name, to.Overwrite = args[0], *overwrite
		ctx, stop := shell.Interruptible(cmd.Context(), 0)
		defer stop()
		l, err := admin.Follow(ctx, c, to)
		var e *client.Error
		if errors.As(err, &e) && e.Code == api.CodeQuorumUnavailable {
			return shell.Fail(shell.ExitUnavailable, err, "the nodes of this cluster must "+
				"reach "+args[1]+"; --source-user names a user there, and --source-ca the "+
				"authorities that certify its nodes")
		}
		if err != nil {
			return err
		}
		noteUnreached(s, l)
		l, err = watch(ctx, s, c, to.Name, verdict.LinkText, func(l *api.Link, _ time.Time) bool {
			return l.State == api.LinkFollowing
		})
		if errors.Is(err, shell.ErrInterrupted) {
			return fmt.Errorf("%w: the copying goes on; \"rondo link\" shows it", err)
		}
		if err != nil {
			return err
		}
		return s.Show(l, "Everything has come.\n"+text(l))
	})
	return cmd
}

// watch shows the link to a cluster on standard error until it is as wanted. since is a time:
// everything that was acknowledged in the followed cluster earlier is here.
func watch(
	ctx context.Context, s *shell.Session, c *client.Client, name string,
	line func(*api.Link) string, done func(l *api.Link, since time.Time) bool,
) (last *api.Link, err error) {
	err = s.Watch(ctx, s.Stderr, func() (shell.View, error) {
		asked := time.Now()
		l, err := admin.Link(ctx, c)
		if err != nil {
			return shell.View{}, err
		}
		if l.Name != name {
			err := fmt.Errorf("this cluster does not follow %s any more", shell.Quote(name))
			return shell.View{}, shell.Final(err)
		}
		var since time.Time
		if l.Age != nil {
			since = asked.Add(-time.Duration(*l.Age * float64(time.Second)))
		}
		last = l
		text := line(l) + "\n"
		return shell.View{Text: text, Line: text, Done: done(l, since)}, nil
	})
	return last, err
}

func newPromoteCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "promote",
		Short: "Have this cluster take writes, once it has everything from the other one",
		Args:  cobra.NoArgs,
	}
	now := cmd.Flags().Bool("now", false, "wait for nothing: the other cluster is gone")
	limit := shell.AddLimit(cmd.Flags())
	cmd.RunE = s.Ask(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		began := time.Now()
		ctx, stop := shell.Interruptible(cmd.Context(), *limit)
		defer stop()
		l, err := followed(ctx, c)
		if err != nil {
			return err
		}
		if *now {
			return end(ctx, s, c, l)
		}
		name := shell.Quote(l.Name)
		_, err = watch(ctx, s, c, l.Name, func(l *api.Link) string {
			text := "Waits for the latest writes. " + verdict.LinkText(l)
			if l.Error != "" {
				text += " If " + name + " is gone for good: rondo link promote --now"
			}
			return text
		}, func(l *api.Link, since time.Time) bool {
			return l.State == api.LinkFollowing && since.After(began)
		})
		if errors.Is(err, context.DeadlineExceeded) {
			return shell.Fail(shell.ExitUnavailable, fmt.Errorf("the latest writes of %s have "+
				"not come within %v: this cluster follows it as before", name, *limit), "")
		}
		if err != nil {
			return fmt.Errorf("%w: this cluster follows %s as before", err, name)
		}
		after, err := admin.Unfollow(ctx, c)
		if err != nil {
			return err
		}
		noteUnreached(s, after)
		return s.Show(after, fmt.Sprintf("This cluster has everything that %s had acknowledged "+
			"when the command began, and follows it no longer. %s\n", name, writers(after)))
	})
	return cmd
}

func newRemoveCommand(s *shell.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "remove",
		Aliases: []string{"delete", "rm"},
		Short:   "Follow the other cluster no longer, whatever is missing",
		Args:    cobra.NoArgs,
		RunE: s.Ask(func(cmd *cobra.Command, _ []string, c *client.Client) error {
			l, err := followed(cmd.Context(), c)
			if err != nil {
				return err
			}
			return end(cmd.Context(), s, c, l)
		}),
	}
}

// followed returns the link, which must be there.
func followed(ctx context.Context, c *client.Client) (*api.Link, error) {
	l, err := admin.Link(ctx, c)
	if err == nil && l.Name == "" {
		err = errors.New("this cluster follows none")
	}
	return l, err
}

// end ends the link at once, and says what may be missing.
func end(ctx context.Context, s *shell.Session, c *client.Client, l *api.Link) error {
	after, err := admin.Unfollow(ctx, c)
	if err != nil {
		return err
	}
	missing := "Not all keys had come from there, and nobody knows which are missing."
	if l.State == api.LinkFollowing && l.Age != nil {
		missing = fmt.Sprintf("What was written there in the last %s may be missing.",
			shell.Seconds(max(*l.Age, 0.1)))
	}
	noteUnreached(s, after)
	return s.Show(after, fmt.Sprintf("This cluster follows %s no longer. %s %s\n",
		shell.Quote(l.Name), missing, writers(after)))
}
