package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"time"
)

// clockTick is the unit of the CPU times in /proc.
const clockTick = 10 * time.Millisecond

// cpuUsage is user and system CPU time.
type cpuUsage struct {
	servers time.Duration // of all nodes together
	client  time.Duration // of this process, including the generator and the binding
}

// readCPUUsage returns the CPU time used so far. It fails if a node has ended.
func readCPUUsage(c cluster) (cpuUsage, error) {
	client, err := processCPUTime(os.Getpid())
	if err != nil {
		return cpuUsage{}, err
	}
	usage := cpuUsage{client: client}
	for _, n := range c.nodes() {
		used, err := processCPUTime(n.pid)
		if err != nil {
			return cpuUsage{}, fmt.Errorf("node %s may have crashed: %w", n.name, err)
		}
		usage.servers += used
	}
	return usage, nil
}

func processCPUTime(pid int) (time.Duration, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	// The program's name is in parentheses, and may contain spaces.
	afterName := string(stat[strings.LastIndexByte(string(stat), ')')+1:])
	var total time.Duration
	for _, field := range strings.Fields(afterName)[11:13] { // utime and stime
		ticks, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return 0, err
		}
		total += time.Duration(ticks) * clockTick
	}
	return total, nil
}

// settle waits until the nodes together use less than a fifth of a core, or until limit has passed.
func settle(ctx context.Context, c cluster, limit time.Duration) error {
	const interval = 250 * time.Millisecond
	for end := time.Now().Add(limit); time.Now().Before(end) && ctx.Err() == nil; {
		before, err := readCPUUsage(c)
		if err != nil {
			return err
		}
		time.Sleep(interval)
		after, err := readCPUUsage(c)
		if err != nil {
			return err
		}
		if after.servers-before.servers < interval/5 {
			break
		}
	}
	return ctx.Err()
}

// Fields of /proc/PID/status.
const (
	// ownResident leaves out mapped files, because etcd maps its database and Rondo does not.
	ownResident  = "RssAnon:"
	peakResident = "VmHWM:"
)

// readMemoryMiB returns a field of each node's /proc/PID/status. It fails if a node has ended.
func readMemoryMiB(c cluster, field string) ([]int, error) {
	var sizes []int
	for _, n := range c.nodes() {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.pid))
		if err != nil {
			return nil, fmt.Errorf("node %s may have crashed: %w", n.name, err)
		}
		kibibytes, err := numberAfter(string(status), field)
		if err != nil {
			return nil, fmt.Errorf("node %s may have crashed: %w", n.name, err)
		}
		sizes = append(sizes, kibibytes>>10)
	}
	return sizes, nil
}

// numberAfter is floatAfter for whole numbers, which metrics show with an exponent from a million.
func numberAfter(text, name string) (int, error) {
	number, err := floatAfter(text, name)
	return int(number), err
}

// floatAfter returns the second word of the line whose first word is name.
func floatAfter(text, name string) (float64, error) {
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) >= 2 && words[0] == name {
			return strconv.ParseFloat(words[1], 64)
		}
	}
	return 0, fmt.Errorf("no line begins with %s", name)
}

// readFootprint is called after a run, with the number of compactions before it.
func readFootprint(ctx context.Context, c cluster, compactionsBefore int) (footprint, error) {
	resident, err := readMemoryMiB(c, ownResident)
	if err != nil {
		return footprint{}, err
	}
	compactions, err := c.compactions(ctx)
	return footprint{Compactions: compactions - compactionsBefore, ResidentMiB: slices.Max(resident)}, err
}

// withProfiles calls work, and writes CPU profiles to pathPrefix-client.pprof, pathPrefix-n1.pprof
// and so on. The nodes must be told in advance how long to profile, which is duration.
func withProfiles(ctx context.Context, c cluster, pathPrefix string, duration time.Duration, work func() error) error {
	if err := os.MkdirAll(filepath.Dir(pathPrefix), 0o755); err != nil {
		return err
	}
	file, err := os.Create(pathPrefix + "-client.pprof")
	if err != nil {
		return err
	}
	if err := pprof.StartCPUProfile(file); err != nil {
		return errors.Join(err, file.Close())
	}
	nodes := c.nodes()
	downloads := make(chan error, len(nodes))
	for _, n := range nodes {
		url := fmt.Sprintf("%s/debug/pprof/profile?seconds=%.0f", n.url, math.Ceil(duration.Seconds()))
		go func() { downloads <- download(ctx, url, pathPrefix+"-"+n.name+".pprof") }()
	}

	errs := []error{work()}
	pprof.StopCPUProfile()
	errs = append(errs, file.Close())
	for range nodes {
		errs = append(errs, <-downloads)
	}
	return errors.Join(errs...)
}

func download(ctx context.Context, url, path string) error {
	body, err := fetch(ctx, url)
	if err != nil {
		return err
	}
	return os.WriteFile(path, body, 0o644)
}

func fetch(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", url, err)
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("get %s: %s: %s", url, response.Status, body)
	}
	return body, nil
}
