package metrics

import "slices"

// Table lists the metrics that are sampled at each scrape from a state of type S, such as the
// statistics of a component.
type Table[S any] []Sampled[S]

// Sampled is the definition of a metric together with the function that reads it. Create one with
// Value or Series.
type Sampled[S any] struct {
	definition Definition
	read       func(S, Emit)
}

// Emit receives one series of a metric. Its arguments are those of SampleFunc.
type Emit func(value any, labels ...string)

// Value returns a metric that always has one value, and no labels of its own.
func Value[S any](definition Definition, read func(S) any) Sampled[S] {
	return Series(definition, func(state S, emit Emit) { emit(read(state)) })
}

// Series returns a metric that has labels, or may be absent. read calls emit once for each series.
func Series[S any](definition Definition, read func(S, Emit)) Sampled[S] {
	return Sampled[S]{definition: definition, read: read}
}

// Definitions returns the definitions of the table's metrics.
func (t Table[S]) Definitions() []Definition {
	var definitions []Definition
	for _, metric := range t {
		definitions = append(definitions, metric.definition)
	}
	return definitions
}

// Send reads each metric from state, and sends its series. They all get the given labels in addition
// to their own.
func (t Table[S]) Send(send SampleFunc, state S, labels ...string) {
	for _, metric := range t {
		metric.read(state, func(value any, ownLabels ...string) {
			send(metric.definition.Name, value, slices.Concat(labels, ownLabels)...)
		})
	}
}
