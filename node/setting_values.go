package node

import (
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
)

// settingValue converts between the text form of a setting and a field of Config.
type settingValue struct {
	set func(text string) error // parses and validates the text, and stores it in the field
	get func() string           // formats the field
}

// stringValue accepts any text.
func stringValue(field *string) settingValue {
	return validatedString(field, func(string) error { return nil })
}

// enumValue accepts one of the given words.
func enumValue(field *string, allowed ...string) settingValue {
	return validatedString(field, func(text string) error {
		if !slices.Contains(allowed, text) {
			return fmt.Errorf("%q: use one of %s", text, strings.Join(allowed, ", "))
		}
		return nil
	})
}

// validatedString accepts any text that passes validate.
func validatedString(field *string, validate func(string) error) settingValue {
	return settingValue{
		set: func(text string) error {
			*field = text
			return validate(text)
		},
		get: func() string { return *field },
	}
}

// lossIDValue accepts the ID of one data loss. There is deliberately no value that means "all
// losses": it would also give up data that other nodes still have.
func lossIDValue(field *string) settingValue {
	const idBytes = 4
	return validatedString(field, func(text string) error {
		if text == "" {
			return nil
		}
		id, err := hex.DecodeString(text)
		if err != nil || len(id) != idBytes {
			return fmt.Errorf(`%q is not a loss ID: omit the setting; if GET /v1/node lists a loss, use POST /v1/node {"accept_loss":"ID"} (rondo accept-loss ID)`, text)
		}
		return nil
	})
}

// repairTasks are the background tasks that --repair can list.
var repairTasks = []string{"anti-entropy", "hints", "gc", "scrub"}

// repairTasksValue accepts "all", "none", or a comma-separated list of repairTasks.
func repairTasksValue(field *string) settingValue {
	return validatedString(field, func(text string) error {
		if text == "all" || text == "none" {
			return nil
		}
		for task := range strings.SplitSeq(text, ",") {
			task = strings.TrimSpace(task)
			if !slices.Contains(repairTasks, task) {
				return fmt.Errorf("%q: use all, none, or some of %s", task, strings.Join(repairTasks, ", "))
			}
		}
		return nil
	})
}

// listValue accepts a comma-separated list whose items pass all validators. It drops empty items.
func listValue(field *[]string, validators ...func(string) error) settingValue {
	return settingValue{
		set: func(text string) error {
			*field = nil
			for item := range strings.SplitSeq(text, ",") {
				item = strings.TrimSpace(item)
				if item == "" {
					continue
				}
				for _, validate := range validators {
					if err := validate(item); err != nil {
						return err
					}
				}
				*field = append(*field, item)
			}
			return nil
		},
		get: func() string { return strings.Join(*field, ",") },
	}
}

// checkHostName rejects a name with a scheme, a port or a wildcard.
func checkHostName(name string) error {
	if strings.ContainsAny(name, ":/*") && net.ParseIP(name) == nil {
		return fmt.Errorf("%q: use a bare host name such as db.example.com, or .example.com for all subdomains", name)
	}
	return nil
}

// networksValue accepts a comma-separated list of what parseNetwork does. It drops empty items.
func networksValue(field *[]netip.Prefix) settingValue {
	return settingValue{
		set: func(text string) error {
			*field = nil
			for item := range strings.SplitSeq(text, ",") {
				item = strings.TrimSpace(item)
				if item == "" {
					continue
				}
				network, err := parseNetwork(item)
				if err != nil {
					return err
				}
				*field = append(*field, network)
			}
			return nil
		},
		get: func() string {
			var items []string
			for _, network := range *field {
				items = append(items, network.String())
			}
			return strings.Join(items, ",")
		},
	}
}

// parseNetwork parses a network in CIDR notation, or a single IP address.
func parseNetwork(text string) (netip.Prefix, error) {
	cidr := text
	if address, err := netip.ParseAddr(text); err == nil {
		cidr = fmt.Sprintf("%s/%d", address, address.BitLen())
	}
	network, err := netip.ParsePrefix(cidr)
	switch {
	case err != nil:
		return netip.Prefix{}, fmt.Errorf("%q: use an IP address such as 10.0.1.5, or a network such as 10.0.1.0/24", text)
	case network.Addr().Is4In6(): // it would never match
		return netip.Prefix{}, fmt.Errorf("%q: write IPv4 addresses in dotted form, such as %s", text, network.Addr().Unmap())
	case network != network.Masked():
		return netip.Prefix{}, fmt.Errorf("%q is ambiguous: use %s for one proxy, or %s for the whole network", text, network.Addr(), network.Masked())
	}
	return network, nil
}

// intValue accepts an integer from 1 to maximum.
func intValue(field *int, maximum int) settingValue {
	return settingValue{
		set: func(text string) error {
			n, err := strconv.Atoi(text)
			if err != nil || n < 1 || n > maximum {
				return fmt.Errorf("%q: use a whole number from 1 to %d", text, maximum)
			}
			*field = n
			return nil
		},
		get: func() string { return strconv.Itoa(*field) },
	}
}

// boolValue accepts what strconv.ParseBool does.
func boolValue(field *bool) settingValue {
	return settingValue{
		set: func(text string) error {
			value, err := strconv.ParseBool(text)
			if err != nil {
				return fmt.Errorf("%q: use true or false", text)
			}
			*field = value
			return nil
		},
		get: func() string { return strconv.FormatBool(*field) },
	}
}

// durationValue accepts a duration of at least minimum, or "off", which it stores as -1.
func durationValue(field *time.Duration, minimum time.Duration) settingValue {
	return settingValue{
		set: func(text string) error {
			if text == "off" {
				*field = -1
				return nil
			}
			duration, err := api.ParseDuration(text)
			if err != nil || duration < minimum {
				return fmt.Errorf("%q: use a duration of at least %v, such as 90s, 10m or 7d, or off", text, minimum)
			}
			*field = duration
			return nil
		},
		get: func() string {
			if *field < 0 {
				return "off"
			}
			return field.String()
		},
	}
}

// sizeValue accepts what ParseSize does.
func sizeValue(field *int64) settingValue {
	return settingValue{
		set: func(text string) (err error) {
			*field, err = ParseSize(text)
			return err
		},
		get: func() string { return formatSize(*field) },
	}
}

// sizeUnits are the suffixes of sizes, largest first.
var sizeUnits = []struct {
	suffix string
	bytes  int64
}{
	{"TiB", 1 << 40},
	{"TB", 1e12},
	{"GiB", 1 << 30},
	{"GB", 1e9},
	{"MiB", 1 << 20},
	{"MB", 1e6},
	{"KiB", 1 << 10},
	{"kB", 1e3},
	{"KB", 1e3},
	{"", 1},
}

// ParseSize parses a positive number of bytes with an optional unit, such as 4096, 64KiB, 4MiB or
// 1GB (10^9 bytes), up to 1 PiB. It returns 0 for "auto".
func ParseSize(text string) (int64, error) {
	const maxSize = 1 << 50
	if text == "auto" {
		return 0, nil
	}
	for _, unit := range sizeUnits {
		digits, ok := strings.CutSuffix(text, unit.suffix)
		if !ok {
			continue
		}
		n, err := strconv.ParseInt(digits, 10, 64)
		if err != nil || n <= 0 || n > maxSize/unit.bytes {
			break
		}
		return n * unit.bytes, nil
	}
	return 0, fmt.Errorf("%q is not a size: use a whole number of bytes, kB, MB, GB, KiB, MiB or GiB, as in 4MiB", text)
}

// formatSize is the inverse of ParseSize. It uses the largest unit that is exact.
func formatSize(size int64) string {
	if size == 0 {
		return "auto"
	}
	for _, unit := range sizeUnits {
		if size >= unit.bytes && size%unit.bytes == 0 {
			return strconv.FormatInt(size/unit.bytes, 10) + unit.suffix
		}
	}
	return strconv.FormatInt(size, 10)
}
