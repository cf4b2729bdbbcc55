package expression

import "github.com/rondodb/rondo/cluster/dynamotable/item"

// Projection selects parts of items. A nil Projection selects everything.
type Projection struct {
	paths pathTree
}

// ParseProjection parses a ProjectionExpression.
func ParseProjection(text string, placeholders *Placeholders) (*Projection, error) {
	p := newParser("ProjectionExpression", text, placeholders)
	projection := &Projection{}
	for more := true; more; more = p.accept(",") {
		p.failOn(projection.paths.add(p.path(), 0))
	}
	return projection, p.finish()
}

// Apply returns the selected parts of an item, with their nesting. The result may be empty.
func (p *Projection) Apply(it item.Item) item.Item {
	if p == nil {
		return it
	}
	return p.paths.project(it)
}

// Attributes returns the top-level attributes that the projection names.
func (p *Projection) Attributes() []string {
	if p == nil {
		return nil
	}
	return p.paths.attributes()
}
