package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/atomicfile"
)

const userHelp = `Manage users and their permissions.

These commands require admin access: use --secret-file, or a user with the admin
grant.

See docs/operations/authentication.md.`

const userExamples = `  rondo user
  rondo user add alice --write carts --read orders/eu/
  rondo user remove alice`

const userListHelp = `List the users and their grants.`

const userListExamples = `  rondo user list -o json`

func newUserCommand(s *shell.Session) *cobra.Command {
	listUsers := s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		users, err := admin.Users(cmd.Context(), c)
		if err != nil {
			return err
		}
		if len(users.Users) == 0 {
			return s.PrintResult(users, "No users yet. Create one with \"rondo user add\".\n")
		}
		return s.PrintResult(users, userTable(users.Users...))
	})

	cmd := &cobra.Command{
		Use:     "user",
		Short:   "Manage users and their permissions",
		Long:    userHelp,
		Example: userExamples,
		Args:    cobra.NoArgs,
		RunE:    listUsers,
	}
	list := &cobra.Command{
		Use:     "list",
		Short:   "List the users and their grants",
		Long:    userListHelp,
		Example: userListExamples,
		Args:    cobra.NoArgs,
		RunE:    listUsers,
	}
	cmd.AddCommand(list, newUserAddCommand(s), newUserSetCommand(s), newUserPasswordCommand(s), newUserAccessKeyCommand(s), newUserRemoveCommand(s))
	s.AddOutputFlag(cmd.PersistentFlags(), "table", "json")
	return cmd
}

// userTable formats users with their grants and expiry times.
func userTable(users ...api.User) string {
	formatTime := func(t *time.Time) string {
		if t == nil {
			return ""
		}
		return t.Format(time.RFC3339)
	}
	table := shell.NewTable("USER", "GRANTS", "EXPIRES", "OLD PASSWORD UNTIL")
	for _, user := range users {
		table.AddRow(user.Name, strings.Join(user.Grants, ", "), formatTime(user.Expires), formatTime(user.OldPasswordUntil))
	}
	return table.String()
}

// grantFlags holds the flags that define a user's permissions.
type grantFlags struct {
	flagSet *pflag.FlagSet
	read    []string // each is BUCKET, BUCKET/PREFIX or *
	write   []string // likewise
	manage  []string // each is BUCKET or *
	observe bool
	admin   bool
	expires string // a duration, or "never"
}

func addGrantFlags(flags *pflag.FlagSet) *grantFlags {
	f := &grantFlags{flagSet: flags}
	flags.SortFlags = false
	flags.StringArrayVar(&f.read, "read", nil, "grant read access to `BUCKET[/PREFIX]`, or to all buckets with *; can be repeated")
	flags.StringArrayVar(&f.write, "write", nil, "grant read and write access to `BUCKET[/PREFIX]`, or to all buckets with *; can be repeated")
	flags.StringArrayVar(&f.manage, "manage", nil, "like --write, and allow creating, configuring and dropping the `BUCKET` or table, or all with *; can be repeated")
	flags.BoolVar(&f.observe, "observe", false, "grant access to cluster status and metrics, but not to values")
	flags.BoolVar(&f.admin, "admin", false, "grant full access")
	flags.StringVar(&f.expires, "expires", "never", "reject the user after this `TIME`, counted from now, such as 30d")
	return f
}

// applyToUser returns user with the changes that the flags request. Any grant flag replaces all
// grants.
func (f *grantFlags) applyToUser(s *shell.Session, user api.UserChange) (api.UserChange, error) {
	if slices.ContainsFunc([]string{"read", "write", "manage", "observe", "admin"}, f.flagSet.Changed) {
		user.Grants = f.grants()
	}
	for _, scope := range slices.Concat(f.read, f.write) {
		// The user may have meant a list. But keys can contain commas, so this is not an error.
		if _, prefix, _ := strings.Cut(scope, "/"); strings.Contains(prefix, ",") {
			s.Logf("note: %q is one prefix, including the comma; repeat the flag to grant several", prefix)
		}
	}

	if !f.flagSet.Changed("expires") {
		return user, nil
	}
	if f.expires == "never" {
		user.Expires = nil
		return user, nil
	}
	validFor, err := api.ParseDuration(f.expires)
	if err != nil || validFor <= 0 {
		return user, shell.UsageError(fmt.Errorf("--expires %q: use a duration such as 30d or 12h, or never", f.expires))
	}
	expiry := time.Now().Add(validFor).UTC().Truncate(time.Second)
	user.Expires = &expiry
	return user, nil
}

// grants returns the grants in the syntax of the API. The result is never nil.
func (f *grantFlags) grants() []string {
	grants := []string{}
	for _, scope := range f.read {
		grants = append(grants, "read "+scope)
	}
	for _, scope := range f.write {
		grants = append(grants, "write "+scope)
	}
	for _, bucket := range f.manage {
		grants = append(grants, "manage "+bucket)
	}
	if f.observe {
		grants = append(grants, "observe")
	}
	if f.admin {
		grants = append(grants, "admin")
	}
	return grants
}

const userAddHelp = `Create a user, and print the generated password or save it to a file. The
password cannot be displayed again. The access key for DynamoDB's API is shown on
a terminal and with -o json; "rondo user access-key" prints it at any time.

See docs/api/users.md#grants.`

const userAddExamples = `  rondo user add shop --write carts --read prices --save shop.password
  rondo user add prometheus --observe
  rondo user add visitor --read '*' --expires 24h`

func newUserAddCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "add NAME",
		Short:   "Create a user and print the password",
		Long:    userAddHelp,
		Example: userAddExamples,
		Args:    cobra.ExactArgs(1),
	}
	grants := addGrantFlags(cmd.Flags())
	savePath := addSavePasswordFlag(cmd.Flags())

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		change, err := grants.applyToUser(s, api.UserChange{})
		if err != nil {
			return err
		}
		if len(change.Grants) == 0 {
			return shell.UsageError(errors.New("the user needs a grant: give at least one of --read, --write, --manage, --observe, --admin"))
		}
		return issuePassword(s, *savePath, func() (*api.User, error) {
			return admin.AddUser(cmd.Context(), c, args[0], change)
		})
	})
	return cmd
}

func addSavePasswordFlag(flags *pflag.FlagSet) *string {
	return flags.String("save", "", "write the password to `FILE`, with mode 0600, instead of printing it")
}

// issuePassword calls generate, which makes the cluster generate a password. It saves that in the
// file savePath or, if savePath is empty, prints it alone on standard output, for scripts to
// capture.
func issuePassword(s *shell.Session, savePath string, generate func() (*api.User, error)) error {
	if savePath != "" {
		return generateAndSavePassword(s, savePath, generate)
	}
	user, err := generate()
	if err != nil {
		return err
	}
	if s.ShowsText(s.Stdout) { // in a script, standard error often goes to a log
		s.Logf("the access key for DynamoDB's API is %s", user.AccessKey)
	}
	s.Logf("this is the password of %s; it is not stored and cannot be shown again", user.Name)
	warnUnreachable(s, user.Unreachable)
	return s.PrintResult(user, user.Password+"\n")
}

// generateAndSavePassword generates a password and replaces the file at path with it. If generate
// fails, the file is unchanged.
func generateAndSavePassword(s *shell.Session, path string, generate func() (*api.User, error)) error {
	var user *api.User
	isWritable := false
	// Generate it once the file is open, so that a bad path does not waste a password.
	err := atomicfile.Write(path, func(file *os.File) error {
		isWritable = true
		generated, err := generate()
		if err != nil {
			return err
		}
		user = generated
		_, err = file.WriteString(user.Password + "\n")
		return err
	})
	switch {
	case !isWritable:
		return shell.UsageError(fmt.Errorf("write the password: %w", err))
	case user == nil:
		return err
	case err != nil:
		return fmt.Errorf("the password was generated but could not be saved: run %s: %w", shell.Command("rondo user password", "", user.Name), err)
	}

	warnUnreachable(s, user.Unreachable)
	s.Logf("saved the password of %s in %s; it is not stored anywhere else", user.Name, path)
	return nil
}

// warnUnreachable lists the nodes on which a cluster-wide change has not taken effect yet.
func warnUnreachable(s *shell.Session, nodes []string) {
	if len(nodes) > 0 {
		s.Logf("note: %s did not respond, and will apply the change after reconnecting", shell.AndList(nodes))
	}
}

const userSetHelp = `Change a user's grants or expiry time. If you give any of --read, --write,
--manage, --observe and --admin, they replace all existing grants. Otherwise
only the expiry time changes.`

const userSetExamples = `  rondo user set alice --write carts --write orders/eu/
  rondo user set alice --expires never`

func newUserSetCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "set NAME",
		Short:   "Change a user's grants or expiry time",
		Long:    userSetHelp,
		Example: userSetExamples,
		Args:    cobra.ExactArgs(1),
	}
	grants := addGrantFlags(cmd.Flags())

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		current, err := admin.User(cmd.Context(), c, args[0])
		if err != nil {
			return err
		}
		change, err := grants.applyToUser(s, api.UserChange{Grants: current.Grants, Expires: current.Expires})
		if err != nil {
			return err
		}
		updated, err := admin.SetUser(cmd.Context(), c, args[0], change)
		if err != nil {
			return err
		}
		noteReplacedGrants(s, current.Grants, updated.Grants)
		warnUnreachable(s, updated.Unreachable)
		return s.PrintResult(updated, userTable(*updated))
	})
	return cmd
}

// noteReplacedGrants names the grants that a user no longer has, because the operator may have meant
// only to add one.
func noteReplacedGrants(s *shell.Session, before, after []string) {
	var replaced []string
	for _, grant := range before {
		if !slices.Contains(after, grant) {
			replaced = append(replaced, strconv.Quote(grant))
		}
	}
	if len(replaced) > 0 {
		s.Logf("note: the new grants replace %s; to keep a grant, pass it again", shell.AndList(replaced))
	}
}

const userPasswordHelp = `Generate a new password for a user and print it.

See docs/operations/authentication.md#rotate-a-password.`

const userPasswordExamples = `  rondo user password shop --keep 24h --save shop.password`

func newUserPasswordCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "password NAME",
		Short:   "Rotate a user's password",
		Long:    userPasswordHelp,
		Example: userPasswordExamples,
		Args:    cobra.ExactArgs(1),
	}
	gracePeriod := cmd.Flags().Duration("keep", 0, "`TIME` for which the old password remains valid, such as 24h")
	savePath := addSavePasswordFlag(cmd.Flags())

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		return issuePassword(s, *savePath, func() (*api.User, error) {
			return admin.RotatePassword(cmd.Context(), c, args[0], *gracePeriod)
		})
	})
	return cmd
}

const userAccessKeyHelp = `Print the access key that goes with a user's password. Clients of DynamoDB's API
use it as the access key ID, and the password as the secret access key. A new
password has a new access key.

The password is read from --password-file, RONDO_PASSWORD or the terminal. The
command contacts no node, so it does not check that the password is valid.`

const userAccessKeyExamples = `  export AWS_ACCESS_KEY_ID=$(rondo user access-key shop --password-file shop.password)`

func newUserAccessKeyCommand(s *shell.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "access-key NAME",
		Short:   "Print a user's access key for DynamoDB's API",
		Long:    userAccessKeyHelp,
		Example: userAccessKeyExamples,
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			password, err := s.UserPassword(args[0])
			if err != nil {
				return shell.ErrorWithExitCode(shell.ExitUsage, err, "")
			}
			accessKey, err := auth.AccessKey(args[0], password)
			if err != nil {
				return shell.ErrorWithExitCode(shell.ExitUsage, err, "")
			}
			return s.PrintResult(map[string]string{"name": args[0], "access_key": accessKey}, accessKey+"\n")
		},
	}
}

const userRemoveHelp = `Remove a user. Every reachable node rejects the user immediately. A node that is
partitioned from the other members does so when it reconnects.`

const userRemoveExamples = `  rondo user remove alice`

func newUserRemoveCommand(s *shell.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "remove NAME",
		Aliases: []string{"delete", "rm"},
		Short:   "Remove a user",
		Long:    userRemoveHelp,
		Example: userRemoveExamples,
		Args:    cobra.ExactArgs(1),
		RunE: s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
			removed, err := admin.RemoveUser(cmd.Context(), c, args[0])
			if err != nil {
				return err
			}
			warnUnreachable(s, removed.Unreachable)
			return s.PrintResult(removed, removed.Name+" was removed\n")
		}),
	}
}
