package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// pageName returns the name of a command's page, such as rondo-ring-join.
func pageName(cmd *cobra.Command) string {
	return strings.ReplaceAll(cmd.CommandPath(), " ", "-")
}

// subcommands returns the subcommands that --help lists.
func subcommands(cmd *cobra.Command) []*cobra.Command {
	isHidden := func(sub *cobra.Command) bool { return !sub.IsAvailableCommand() }
	return slices.DeleteFunc(slices.Clone(cmd.Commands()), isHidden)
}

// page returns the manual page of a command, in the man macros of roff.
func page(cmd *cobra.Command, version, date string) string {
	var out strings.Builder
	fmt.Fprintf(&out, ".TH %s 1 %s \"Rondo %s\" \"Rondo Manual\"\n", strings.ToUpper(pageName(cmd)), date, version)
	out.WriteString(".nh\n.ad l\n") // hyphenation would split the names of flags
	section := func(title, body string) {
		if body != "" {
			fmt.Fprintf(&out, ".SH %s\n%s", title, body)
		}
	}

	section("NAME", escape(pageName(cmd)+" - "+cmd.Short))
	section("SYNOPSIS", synopsis(cmd))
	section("DESCRIPTION", paragraphs(cmp.Or(cmd.Long, cmd.Short)))
	section("COMMANDS", commandList(cmd))
	section("ALIASES", escape(strings.Join(cmd.Aliases, ", ")))
	section("OPTIONS", groupedFlagList(cmd.LocalFlags()))
	section("INHERITED OPTIONS", flagList(cmd.InheritedFlags()))
	section("EXAMPLES", verbatim(cmd.Example))
	if cmd.HasParent() {
		section("SEE ALSO", reference(cmd.Parent()))
	} else {
		section("SEE ALSO", escape("The guides and the API reference are in rondo_"+version+"_bundle.tar.gz, which is part of the release."))
	}
	return out.String()
}

func synopsis(cmd *cobra.Command) string {
	var forms []string
	if cmd.Runnable() {
		forms = append(forms, escape(cmd.UseLine()))
	}
	if cmd.HasAvailableSubCommands() {
		forms = append(forms, escape(cmd.CommandPath()+" COMMAND [flags]"))
	}
	return strings.Join(forms, ".br\n")
}

// paragraphs formats a help text. Indented paragraphs are tables or commands, and keep their layout.
func paragraphs(text string) string {
	var formatted []string
	for paragraph := range strings.SplitSeq(text, "\n\n") {
		if strings.HasPrefix(paragraph, " ") || strings.Contains(paragraph, "\n ") {
			formatted = append(formatted, verbatim(paragraph))
		} else {
			formatted = append(formatted, escape(paragraph))
		}
	}
	return strings.Join(formatted, ".PP\n")
}

func commandList(cmd *cobra.Command) string {
	list := ""
	for _, sub := range subcommands(cmd) {
		list += ".TP\n" + reference(sub) + escape(sub.Short)
	}
	return list
}

// groupedFlagList lists flags with a subsection for each group, if there are several.
func groupedFlagList(flags *pflag.FlagSet) string {
	groups := shell.GroupFlags(flags)
	if len(groups) == 1 {
		return flagList(flags)
	}
	list := ""
	for _, group := range groups {
		list += ".SS " + escape(group.Title) + flagList(group.Flags)
	}
	return list
}

func flagList(flags *pflag.FlagSet) string {
	list := ""
	for _, flag := range shell.DescribeFlags(flags) {
		usage := flag.Usage
		if flag.Default != "" {
			usage += " (default: " + flag.Default + ")"
		}
		list += ".TP\n.B\n" + escape(flag.Syntax) + escape(usage)
	}
	return list
}

// reference returns a line that refers to the page of cmd.
func reference(cmd *cobra.Command) string {
	return ".BR " + escapeCharacters(pageName(cmd)) + " (1)\n"
}

// verbatim formats text with its line breaks and spacing.
func verbatim(text string) string {
	if text == "" {
		return ""
	}
	return ".nf\n" + escape(text) + ".fi\n"
}

// escapeCharacters replaces the characters that roff would interpret, or would print in a
// typographic form that a shell does not accept. "…" is written as an escape because a page does
// not declare its encoding.
var escapeCharacters = strings.NewReplacer(
	`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "^", `\(ha`, "~", `\(ti`, "…", `\[u2026]`,
).Replace

// escape returns text as complete lines that roff prints literally.
func escape(text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, ".") {
			out.WriteString(`\&`) // otherwise the line would be a request
		}
		out.WriteString(escapeCharacters(strings.TrimSuffix(line, "\n")) + "\n")
	}
	return out.String()
}
