// swift-tools-version: 5.9
// Never run, and never compiled. build.sh creates the XCFramework and the generated sources.
import PackageDescription

let package = Package(
    name: "Carillon",
    platforms: [.iOS(.v17), .macOS(.v14)],
    products: [.library(name: "Carillon", targets: ["Carillon"])],
    targets: [
        .binaryTarget(name: "CarillonFFI", path: "CarillonFFI.xcframework"),
        .target(
            name: "Carillon",
            dependencies: ["CarillonFFI"],
            linkerSettings: [.linkedFramework("CoreFoundation"), .linkedFramework("Security")]
        ),
    ]
)
