package cli

import (
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/spf13/cobra"
)

func newAuthorityCommand(s *shell.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "ca",
		Short: "Print the authority that certifies the nodes, for clients of HTTPS",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			authorities, err := s.Authorities(cmd.Context())
			if err != nil {
				return err
			}
			return s.Print(string(authorities))
		},
	}
}
