package api

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

var daysOrWeeks = regexp.MustCompile(`[0-9.]+[dw]`)

// ParseDuration parses a duration as the API, the commands and the settings accept it. The syntax is
// that of time.ParseDuration with two more units, d for 24 hours and w for 7 days, as in 30d or 1w12h.
func ParseDuration(text string) (time.Duration, error) {
	inHours := text
	if strings.ContainsAny(text, "dw") { // most requests need not pay for the regular expression
		inHours = daysOrWeeks.ReplaceAllStringFunc(text, toHours)
	}
	duration, err := time.ParseDuration(inHours)
	if err != nil {
		return 0, fmt.Errorf("invalid duration %q: use a number with a unit, such as 90s, 1h30m or 7d", text)
	}
	return duration, nil
}

// toHours rewrites a match of daysOrWeeks in hours. It leaves a malformed number as it is.
func toHours(part string) string {
	count, err := strconv.ParseFloat(part[:len(part)-1], 64)
	if err != nil {
		return part
	}
	hours := count * 24
	if strings.HasSuffix(part, "w") {
		hours *= 7
	}
	// Twelve places drop the rounding error of fractions such as 0.7.
	return strconv.FormatFloat(hours, 'f', 12, 64) + "h"
}
