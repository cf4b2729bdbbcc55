package transfer

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const backupListHelp = `List the backups in a directory or in S3, oldest first, with their completion
time, duration and contents. STORED is the total size of the files that a backup
needs; backups share unchanged files. The completion time is the ID of a backup.

Without a URL, a node lists the location in its --backup-to setting, and also
marks the backups of other clusters. With a URL, no node is contacted.

The exit code is 1 if a backup is omitted because its manifest is unusable.`

const backupListExamples = `  rondo backup list s3://my-bucket/rondo`

func newBackupListCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list [URL]",
		Short:   "List the backups in a directory or in S3",
		Long:    backupListHelp,
		Example: backupListExamples,
		Args:    cobra.MaximumNArgs(1),
	}
	s.AddOutputFlag(cmd.Flags(), "table", "json")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return listClusterBackups(cmd.Context(), s)
		}
		url := args[0]
		catalog, location, err := openBackups(cmd.Context(), s, url)
		if err != nil {
			return err
		}
		newEngine(s, nil).WarnSkippedBackups(catalog)
		if catalog.LastIntact() == nil {
			return shell.ErrorWithExitCode(shell.ExitFailure, fmt.Errorf("no backup in %s can be used", url), shell.Command("rondo backup verify", "", url)+" shows what to do")
		}
		overview, err := backup.ReadOverview(cmd.Context(), location)
		if err != nil {
			return err
		}
		var summaries []api.Backup
		for _, b := range catalog.IntactBackups() {
			summaries = append(summaries, overview.Describe(b))
		}
		return showBackups(s, summaries, len(catalog.ManifestErrors()))
	}
	return cmd
}

// listClusterBackups lists the backups in the nodes' own location.
func listClusterBackups(ctx context.Context, s *shell.Session) error {
	c, err := s.Dial(1)
	if err != nil {
		return err
	}
	defer c.Close()
	listing, err := admin.Backups(ctx, c)
	if err != nil {
		return err
	}
	for _, warning := range listing.Warnings {
		s.Logf("warning: skipping a backup: %s", warning)
	}
	return showBackups(s, listing.Backups, len(listing.Unusable))
}

// showBackups prints backups. It fails if others were skipped.
func showBackups(s *shell.Session, backups []api.Backup, skipped int) error {
	yesNo := map[bool]string{true: "yes", false: "no"}
	table := shell.NewTable("COMPLETED", "DURATION", "BUCKETS", "KEYS", "BYTES", "STORED", "USERS", "CONSISTENT", "NOTES")
	for _, b := range backups {
		for _, warning := range b.Warnings {
			s.Logf("warning: %s", warning)
		}
		duration := b.Ended.Sub(b.Began).Round(time.Second)
		table.AddRow(b.ID, duration, bucketCountText(b), shell.FormatCount(b.Keys), shell.Bytes(b.Bytes), shell.Bytes(b.StoredBytes), yesNo[b.Users], yesNo[b.Consistent], backupNotes(b))
	}
	if err := s.PrintResult(map[string]any{"backups": backups}, table.String()); err != nil {
		return err
	}
	if skipped > 0 {
		return fmt.Errorf("the list lacks %s whose manifest is damaged or unreadable", shell.Plural(skipped, "backup"))
	}
	return nil
}

// bucketCountText counts the buckets whose keys a backup has, and names the others.
func bucketCountText(b api.Backup) string {
	count := fmt.Sprint(len(b.Buckets) - len(b.ExcludedBuckets))
	if len(b.ExcludedBuckets) == 0 {
		return count
	}
	return count + " (excludes " + shell.AndList(b.ExcludedBuckets) + ")"
}

func backupNotes(b api.Backup) string {
	var notes []string
	if b.Damaged {
		notes = append(notes, "damaged")
	}
	if b.OtherCluster {
		notes = append(notes, "from another cluster")
	}
	if b.KeepUntil.After(time.Now()) {
		notes = append(notes, "kept until "+b.KeepUntil.Format(time.RFC3339))
	}
	return strings.Join(notes, ", ")
}

const backupVerifyHelp = `Read every file of every backup and verify its checksum. No node is contacted,
and nothing is recorded.

See docs/operations/backup.md#damaged-backups.`

const backupVerifyExamples = `  rondo backup verify s3://my-bucket/rondo`

func newBackupVerifyCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "verify URL",
		Short:   "Check the integrity of all backups in a location",
		Long:    backupVerifyHelp,
		Example: backupVerifyExamples,
		Args:    cobra.ExactArgs(1),
	}
	identityPath := cmd.Flags().String("identity", "", "also decrypt the newest backup, with the age private key in `FILE`")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		return verifyBackups(ctx, s, args[0], *identityPath)
	}
	return cmd
}

// verifyBackups reads all files of all backups, and reports those that are damaged or unreadable.
func verifyBackups(ctx context.Context, s *shell.Session, url, identityPath string) error {
	identities, err := backup.ReadIdentities(identityPath)
	if err != nil {
		return err
	}
	catalog, location, err := openBackups(ctx, s, url)
	if err != nil {
		return err
	}
	backups := catalog.IntactBackups()
	damaged := catalog.ManifestErrors()

	var files, size atomic.Int64
	statistics := func() string {
		return fmt.Sprintf("%s (%s) of %s", shell.Plural(files.Load(), "file"), shell.Bytes(size.Load()), shell.Plural(len(backups), "backup"))
	}
	onRead := func(file backup.File) {
		files.Add(1)
		size.Add(file.Size)
	}
	onError := func(fileErr *backup.FileError) { damaged = append(damaged, fileErr) }
	stopProgress := s.StartProgress(func() string { return "verify: read " + statistics() })
	err = backup.Verify(ctx, location, backups, identities, onRead, onError)
	stopProgress()
	if ctx.Err() != nil {
		return shell.ErrInterrupted
	}
	if err != nil {
		return fmt.Errorf("verify: %w", err)
	}

	if len(damaged) > 0 {
		next := `put back good copies. Otherwise, remove those of these files that are in data/, and make a new backup, which rewrites what it needs. "rondo backup list" then shows the damaged backups, and "rondo backup delete" removes them`
		for _, fileErr := range damaged {
			s.Logf("%v", fileErr)
			if fileErr.IsUnreadable() {
				next = "check the permissions and the storage before you remove anything: a file that cannot be read may be intact"
			}
		}
		return shell.ErrorWithExitCode(shell.ExitFailure, fmt.Errorf("%s of %s damaged or unreadable", shell.Plural(len(damaged), "file"), statistics()), next)
	}
	if catalog.LastIntact().Encrypted && identityPath == "" {
		s.Logf("note: only checksums were compared; add --identity to check that your private key decrypts the newest backup")
	}
	return s.PrintText("no damage found: verified " + statistics() + "\n")
}

// openStore opens a backup location. An invalid URL is a usage error.
func openStore(s *shell.Session, url string) (store.Store, error) {
	location, err := store.Open(url, s.Env)
	if err != nil {
		return nil, shell.UsageError(err)
	}
	return location, nil
}

// openBackups opens a backup location and reads its catalog. It fails if there are no backups.
func openBackups(ctx context.Context, s *shell.Session, url string) (backup.Catalog, store.Store, error) {
	location, err := openStore(s, url)
	if err != nil {
		return nil, nil, err
	}
	catalog, err := backup.ReadCatalog(ctx, location)
	if err != nil {
		return nil, nil, err
	}
	if len(catalog) == 0 {
		return nil, nil, shell.ErrorWithExitCode(shell.ExitNotFound, fmt.Errorf("there is no backup in %s", url), "check the location; "+shell.Command("rondo backup", "", url)+" creates the first backup")
	}
	return catalog, location, nil
}
