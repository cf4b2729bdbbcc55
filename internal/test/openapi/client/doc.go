// Package client holds the tests of the generated client. They compile only with the build tag
// "generated" and the generated code, both of which TestGeneratedClient in the parent package supplies.
package client

// The generated code needs this module. The import keeps "go mod tidy" from removing it.
import _ "github.com/oapi-codegen/runtime"
