package verdict

import (
	"fmt"
	"math"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// LinkText says which cluster this one follows, how old the copy may be, and what is wrong. Without
// a link, it says why clients may not write, or nothing if they may.
func LinkText(l *api.Link) string {
	text := ""
	switch {
	case l.Name == "" && l.ReadOnly == "":
		return ""
	case l.Name == "":
		return "Clients may not write: " + strings.TrimSuffix(l.ReadOnly, ".") + "."
	case l.State == api.LinkCopying:
		text = fmt.Sprintf("Copies %s: %.0f %% of the keys compared, %s copied, %s waiting",
			humanize.Quote(l.Name), math.Floor(100*l.Share), humanize.Count(l.Copied),
			humanize.Count(l.Waiting))
	default:
		text = "Follows " + humanize.Quote(l.Name) + ", " + Behind(l)
	}
	if l.Error != "" {
		text += ". It tries again after a failure: " + strings.TrimSuffix(l.Error, ".")
	}
	return text + "."
}

// Behind says how old a copy may be.
func Behind(l *api.Link) string {
	switch {
	case l.Age == nil:
		return "nobody knows how far behind"
	case *l.Age < 60:
		return fmt.Sprintf("%.1f s behind", math.Ceil(10**l.Age)/10)
	}
	return humanize.Seconds(*l.Age) + " behind"
}
