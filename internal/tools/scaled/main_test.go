package main

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestOnlyScaledTestsAreRepeated(t *testing.T) {
	const source = `package p

var seeds = effort.Pick(1, 20)

func (m *model) run(t *testing.T) { rapid.Check(t, m.step) }
func (m *model) key(t *rapid.T)   {}
func describe() string            { return effort.Current().String() }

func TestVariable(t *testing.T) { simulate(seeds) }
func TestMethod(t *testing.T)   { new(model).run(t) }
func TestSkipped(t *testing.T)  { effort.Require(t, effort.Full) }
func TestMessage(t *testing.T)  { t.Log(describe()) }
func TestNamesake(t *testing.T) { key := 1 }
`
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "p_test.go"), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	got, err := scaledTests(dir)
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(got)
	if want := []string{"TestMethod", "TestSkipped", "TestVariable"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
