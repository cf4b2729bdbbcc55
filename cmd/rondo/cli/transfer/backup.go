package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/backup"
	"github.com/rondodb/rondo/cmd/rondo/cli/backup/store"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/spf13/cobra"
)

// NewBackup returns the command "rondo backup" with its subcommands.
func NewBackup(s *shell.Session) *cobra.Command {
	var keep backup.Keep
	cmd := &cobra.Command{
		Use:   "backup URL",
		Short: "Back up all buckets to a folder or to S3",
		Args:  cobra.ExactArgs(1),
	}
	cmd.Flags().Var(&keep, "keep", "remove old backups by `RULES` such as 24h,7d,12w: keep the "+
		"newest of each of the last 24 hours, 7 days and 12 weeks (default: keep all)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, stop := shell.Interruptible(cmd.Context(), 0)
		defer stop()
		to, err := openStore(s, args[0])
		if err != nil {
			return err
		}
		return backUp(ctx, s, to, keep)
	}
	list := &cobra.Command{
		Use: "list URL", Short: "List the backups in a folder or in S3", Args: cobra.ExactArgs(1),
	}
	s.AddOutput(list.Flags(), "table", "json")
	list.RunE = func(cmd *cobra.Command, args []string) error {
		all, _, err := openBackups(cmd.Context(), s, args[0])
		if err != nil {
			return err
		}
		return showBackups(s, all)
	}
	verify := &cobra.Command{
		Use: "verify URL", Short: "Read all backups, and check that nothing is damaged",
		Args: cobra.ExactArgs(1),
	}
	verify.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, stop := shell.Interruptible(cmd.Context(), 0)
		defer stop()
		all, from, err := openBackups(ctx, s, args[0])
		if err != nil {
			return err
		}
		return verifyBackups(ctx, s, from, all)
	}
	cmd.AddCommand(list, verify)
	return cmd
}

// openStore opens the place of backups.
func openStore(s *shell.Session, url string) (store.Store, error) {
	at, err := store.Open(url, s.Env)
	if err != nil {
		return nil, shell.UsageError(err)
	}
	return at, nil
}

// openBackups reads the lists of the backups at a URL. It fails if there are none.
func openBackups(
	ctx context.Context, s *shell.Session, url string,
) ([]*backup.Backup, store.Store, error) {
	from, err := openStore(s, url)
	if err != nil {
		return nil, nil, err
	}
	all, err := backup.All(ctx, from)
	if err == nil && len(all) == 0 {
		err = shell.Fail(shell.ExitNotFound, fmt.Errorf("there is no backup in %s", url),
			"is the address right? rondo backup "+url+" makes a first one")
	}
	return all, from, err
}

// backUp makes a backup, tells the cluster of it, and removes old ones.
func backUp(ctx context.Context, s *shell.Session, to store.Store, keep backup.Keep) error {
	c, err := s.Dial(1)
	if err != nil {
		return err
	}
	defer c.Close()
	all, err := backup.All(ctx, to)
	if err != nil {
		return err
	}
	last := backup.At(all, time.Time{})
	// This also checks that nothing will be missing because the user may not see it.
	cluster, err := admin.TellBackup(ctx, c, nil)
	if err != nil {
		var problem *client.Error
		if errors.As(err, &problem) && problem.Status == http.StatusForbidden {
			return shell.Fail(shell.ExitFailure, err, "give the user the right to read "+
				"everything: rondo user set NAME --read '*'")
		}
		return err
	}
	if last != nil && last.Cluster != cluster.Cluster {
		return shell.Fail(shell.ExitFailure, errors.New("this place has backups of another "+
			"cluster, or of this one before it was made anew"), "choose another place, such as "+
			"a new folder beside it")
	}
	w, err := backup.NewWriter(ctx, to, cluster.Cluster, last)
	if err != nil {
		return err
	}
	began := time.Now()
	text := func() string {
		return fmt.Sprintf("%s (%s), %s/s; %s in %s", shell.Plural(w.Keys.Load(), "key"),
			shell.Bytes(w.Bytes.Load()), shell.Count(int64(shell.Rate(w.Keys.Load(), began))),
			shell.Bytes(w.Written.Load()), shell.Plural(w.Files.Load(), "new file"))
	}
	end := s.Progress(func() string { return "backup: " + text() })
	done, err := readAll(ctx, c, w, last)
	end()
	if err != nil && ctx.Err() != nil {
		err = shell.ErrInterrupted
	}
	if err != nil {
		return shell.Fail(shell.ExitCode(err), fmt.Errorf("no backup was made: %w", err),
			"run the same command again: what was written is used then; older backups are whole")
	}
	if err := s.Say(fmt.Sprintf("backed up %s, in %s\n", text(),
		shell.Duration(time.Since(began)))); err != nil {
		return err
	}
	if _, err := admin.TellBackup(ctx, c, &done.Ended); err != nil {
		s.Note("note: the backup is complete, but \"rondo status\" does not know of it: %v", err)
	}
	if keep == nil {
		return nil
	}
	removed, bytes, err := keep.Prune(ctx, to)
	if err != nil {
		return fmt.Errorf("the backup is complete, but old ones could not be removed: %w", err)
	}
	if removed > 0 || bytes > 0 {
		return s.Say(fmt.Sprintf("removed %s, and %s of files that nothing needs any more\n",
			shell.Plural(removed, "old backup"), shell.Bytes(bytes)))
	}
	return nil
}

// readAll gives all buckets to the writer, and completes the backup.
func readAll(
	ctx context.Context, c *client.Client, w *backup.Writer, last *backup.Backup,
) (*backup.Backup, error) {
	defer w.Abort()
	var answer *api.Buckets
	err := retry(ctx, maxAttempts, func() (err error) {
		if answer, err = admin.Buckets(ctx, c); err == nil && answer.Partial {
			err = &client.Error{Problem: api.Problem{
				Status: http.StatusServiceUnavailable, Code: api.CodeQuorumUnavailable,
				Detail: "some buckets may be missing: too few nodes say which ones they have",
			}}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	buckets := answer.All()
	if last != nil { // nodes that do not answer may be the only ones to know of a small bucket
		for name := range last.Buckets {
			if _, known := buckets[name]; known {
				continue
			}
			settings, err := admin.Bucket(ctx, c, name)
			if err != nil {
				return nil, err
			}
			buckets[name] = settings.Bucket
		}
	}
	for _, name := range slices.Sorted(maps.Keys(buckets)) {
		w.Bucket(name, buckets[name])
		r := "quorum"
		if buckets[name].Consistency != "" {
			r = "" // it always asks a majority
		}
		err := eachPage(ctx, c, maxAttempts, name, "", r, func(objects []api.Object) error {
			for i := range objects {
				if len(objects[i].Values) == 0 {
					continue // deleted since the page began
				}
				err := w.Add(ctx, string(objects[i].Key), objects[i].Values)
				if err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("bucket %s: %w", name, err)
		}
	}
	return w.Close(ctx)
}

// showBackups lists backups, the newest last.
func showBackups(s *shell.Session, all []*backup.Backup) error {
	type row struct {
		Began   time.Time `json:"began"`
		Ended   time.Time `json:"ended"`
		Keys    int64     `json:"keys"`
		Bytes   int64     `json:"bytes"`
		Buckets []string  `json:"buckets"`
		Stored  int64     `json:"stored_bytes"` // other backups share some of these
	}
	var rows []row
	table := shell.NewTable("COMPLETE", "TOOK", "BUCKETS", "KEYS", "BYTES", "IN FILES")
	for _, b := range all {
		stored := int64(0)
		for f := range b.Files() {
			stored += f.Size
		}
		rows = append(rows, row{
			b.Began, b.Ended, b.Keys, b.Bytes, slices.Sorted(maps.Keys(b.Buckets)), stored,
		})
		table.Row(b.Name(), b.Ended.Sub(b.Began).Round(time.Second), len(b.Buckets),
			shell.Count(b.Keys), shell.Bytes(b.Bytes), shell.Bytes(stored))
	}
	return s.Show(map[string]any{"backups": rows}, table.String())
}

// verifyBackups reads all files, and reports those that are damaged.
func verifyBackups(
	ctx context.Context, s *shell.Session, from store.Store, all []*backup.Backup,
) error {
	var mu sync.Mutex // guards the figures
	files, bytes := 0, int64(0)
	text := func() string {
		mu.Lock()
		defer mu.Unlock()
		return fmt.Sprintf("%s (%s) of %s", shell.Plural(files, "file"), shell.Bytes(bytes),
			shell.Plural(len(all), "backup"))
	}
	var damaged []*backup.Damaged
	end := s.Progress(func() string { return "verify: read " + text() })
	err := backup.Verify(ctx, from, all, func(f backup.File) {
		mu.Lock()
		defer mu.Unlock()
		files, bytes = files+1, bytes+f.Size
	}, func(d *backup.Damaged) { damaged = append(damaged, d) })
	end()
	switch {
	case ctx.Err() != nil:
		return shell.ErrInterrupted
	case err != nil:
		return fmt.Errorf("verify: %w", err)
	}
	for _, d := range damaged {
		s.Note("%v", d)
	}
	if len(damaged) > 0 {
		return shell.Fail(shell.ExitFailure, fmt.Errorf("%s of %s damaged",
			shell.Plural(len(damaged), "file"), text()),
			"remove these files: the next backup writes what is missing anew")
	}
	return s.Say("nothing is damaged: read " + text() + "\n")
}
