// Command man writes a manual page for each rondo command, from the same help texts as --help. It
// is a program of its own so that the rondo binary does not contain it. deploy/dist runs it.
//
//	go run ./cmd/rondo/cli/man -version 0.1.0 -date 2026-01-31 DIR
//
// It does not use cobra's generator, which reads the help texts as Markdown, and shows a flag's
// default value in place of a placeholder such as FILE.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/cmd/rondo/cli"
)

func main() {
	version := flag.String("version", "", "`VERSION` for the footer")
	date := flag.String("date", "", "date for the footer, as `YYYY-MM-DD`")
	flag.Parse()
	if flag.NArg() != 1 || *version == "" || *date == "" {
		fmt.Fprintln(os.Stderr, "usage: man -version VERSION -date YYYY-MM-DD DIR")
		os.Exit(2)
	}
	if err := writePages(cli.Commands(), flag.Arg(0), *version, *date); err != nil {
		fmt.Fprintln(os.Stderr, "man:", err)
		os.Exit(1)
	}
}

// writePages writes the pages of cmd and of its descendants into dir, which must exist.
func writePages(cmd *cobra.Command, dir, version, date string) error {
	file := filepath.Join(dir, pageName(cmd)+".1")
	if err := os.WriteFile(file, []byte(page(cmd, version, date)), 0o644); err != nil {
		return err
	}
	for _, sub := range subcommands(cmd) {
		if err := writePages(sub, dir, version, date); err != nil {
			return err
		}
	}
	return nil
}
