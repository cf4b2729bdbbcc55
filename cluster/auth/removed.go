package auth

import (
	"slices"
	"strings"
)

// maxRemoved is how many names of removed users are remembered.
const maxRemoved = 1000

// RemovedNames decodes the content of ring.RemovedUsers, oldest first.
func RemovedNames(encoded []byte) []string { return strings.Fields(string(encoded)) }

// RecordRemovals returns the content of ring.RemovedUsers after the users have changed.
func RecordRemovals(encoded []byte, before, after *List) []byte {
	names := RemovedNames(encoded)
	for _, user := range before.Users() {
		names = append(names, user.Name)
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		_, exists := after.User(name)
		return exists
	})
	return []byte(strings.Join(names[max(0, len(names)-maxRemoved):], " "))
}
