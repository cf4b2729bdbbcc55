//go:build !unix

package store

func inheritOwner(_, _ string) {}
