/** The programs through which the conformance suite and the benchmarks use the Java client. */
@NullMarked
package io.github.lianadb.conformance;

import org.jspecify.annotations.NullMarked;
