// Command typecheck checks that the packages of a module, and their tests, are valid Go on other
// operating systems.
//
//	go run ./typecheck ../.. darwin windows
//
// It checks types from source. Unlike go vet, it compiles none of the dependencies, which makes it
// several times faster on an empty build cache.
package main

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/tools/go/packages"
)

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: typecheck DIR GOOS...")
		os.Exit(2)
	}
	dir := os.Args[1]
	for _, system := range os.Args[2:] {
		if err := check(dir, system); err != nil {
			fmt.Fprintf(os.Stderr, "typecheck: %s: %v\n", system, err)
			os.Exit(1)
		}
	}
}

func check(dir, system string) error {
	config := &packages.Config{
		Mode:       packages.LoadAllSyntax,
		Dir:        dir,
		Env:        append(os.Environ(), "GOOS="+system, "CGO_ENABLED=0"),
		BuildFlags: []string{"-tags=system"},
		Tests:      true,
	}
	loaded, err := packages.Load(config, "./...")
	if err != nil {
		return err
	}
	if len(loaded) == 0 {
		return errors.New("no packages found")
	}
	if count := packages.PrintErrors(loaded); count > 0 {
		return fmt.Errorf("%d errors", count)
	}
	return nil
}
