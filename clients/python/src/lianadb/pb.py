"""The generated messages and enum values of the application API, in one namespace.

The .proto files in proto/liana/v1 document every field. Times are microseconds since the Unix epoch.
"""

from lianadb.v1.changes_pb2 import *
from lianadb.v1.counters_pb2 import *
from lianadb.v1.graph_pb2 import *
from lianadb.v1.sets_pb2 import *
from lianadb.v1.traverse_pb2 import *
from lianadb.v1.types_pb2 import *
from lianadb.v1.vertex_pb2 import *
