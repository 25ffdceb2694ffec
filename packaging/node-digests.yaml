# The digests of the node images of earlier releases, such as "0.4.0": sha256:…. scripts/release/publish.sh adds
# them to the chart, so that an upgrade of the operator does not change the image of an older cluster.
{}
