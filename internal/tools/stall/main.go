//go:build unix

// Command stall runs a program and pauses it at random moments, as an overloaded machine does. A test
// that depends on how long something takes in real time then fails much more often than in CI.
//
//	go test -count=10 -exec '/path/to/stall [-max DURATION]' ./quorum
//
// The program is paused for about half of the time. Its child processes are not paused. stall fails
// if the program does.
package main

import (
	"errors"
	"flag"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

const minPause = time.Millisecond

func main() {
	log.SetFlags(0)
	log.SetPrefix("stall: ")
	maxPause := flag.Duration("max", 100*time.Millisecond, "the longest pause, at least 1ms")
	flag.Parse()
	if flag.NArg() == 0 || *maxPause < minPause {
		log.Fatal("usage: stall [-max DURATION] PROGRAM [ARGUMENT...]; DURATION is at least 1ms")
	}
	if err := run(flag.Args(), *maxPause); err != nil {
		log.Fatal(err)
	}
}

// run runs a command line until it exits.
func run(line []string, maxPause time.Duration) error {
	// These signals are forwarded. If they ended this process, the program could stay paused forever.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM)

	cmd := exec.Command(line[0], line[1:]...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	for {
		var err error
		select {
		case result := <-exited:
			return result
		case received := <-signals:
			err = cmd.Process.Signal(received)
		case <-time.After(randomDuration(maxPause)):
			err = pause(cmd.Process, randomDuration(maxPause))
		}
		if err != nil && !errors.Is(err, os.ErrProcessDone) {
			return errors.Join(err, cmd.Process.Kill())
		}
	}
}

func pause(process *os.Process, duration time.Duration) error {
	if err := process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	time.Sleep(duration)
	return process.Signal(syscall.SIGCONT)
}

// randomDuration returns a duration between minPause and limit. Each order of magnitude is equally
// likely, so there are many short pauses and a few long ones.
func randomDuration(limit time.Duration) time.Duration {
	factor := math.Pow(float64(limit)/float64(minPause), rand.Float64())
	return time.Duration(factor * float64(minPause))
}
